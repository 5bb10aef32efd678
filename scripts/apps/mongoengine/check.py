"""MongoEngine: references, inheritance, atomic updates, GridFS, text search and a capped collection."""

import mongoengine as me

from steps import done, kill_node, raises, same, step, together, uri

me.connect(host=uri, uuidRepresentation="standard")


class Author(me.Document):
    name = me.StringField(unique=True)
    photo = me.FileField()


class Comment(me.EmbeddedDocument):
    text = me.StringField()
    votes = me.IntField(default=0)


class Post(me.Document):
    number = me.SequenceField()
    title = me.StringField()
    author = me.ReferenceField(Author, dbref=True, reverse_delete_rule=me.CASCADE)
    comments = me.EmbeddedDocumentListField(Comment)
    meta = {"allow_inheritance": True, "indexes": [{"fields": ["$title"], "cls": False}]}


class Video(Post):
    seconds = me.IntField()


class Event(me.Document):
    n = me.IntField()
    meta = {"max_documents": 3, "max_size": 4096}


@step
def references_inheritance_and_sequences():
    ada = Author(name="ada").save()
    Post(title="engines and looms", author=ada, comments=[Comment(text="a"), Comment(text="b")]).save()
    Video(title="a lecture", author=ada, seconds=60).save()
    same([(type(p), p.number, p.author.name) for p in Post.objects(author=ada)], [(Post, 1, "ada"), (Video, 2, "ada")])
    raises(me.NotUniqueError, Author(name="ada").save)


kill_node()


@step
def concurrent_positional_updates():
    together(8, lambda _: Post.objects(comments__text="b").update_one(inc__comments__S__votes=1))
    same([c.votes for c in Post.objects.get(number=1).comments], [0, 8])


@step
def a_file_of_several_chunks():
    ada = Author.objects.get()
    ada.photo.put(b"photo" * 200_000)
    ada.save()
    assert Author.objects.get().photo.read() == b"photo" * 200_000


@step
def text_search():
    same([p.number for p in Post.objects.search_text("loom").order_by("$text_score")], [1])


@step
def a_capped_collection_keeps_the_newest():
    for n in range(5):
        Event(n=n).save()
    same([e.n for e in Event.objects], [2, 3, 4])


@step
def a_delete_cascades():
    Author.objects.get().delete()
    same(Post.objects.count(), 0)


done()
