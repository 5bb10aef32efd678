"""Django with MongoDB's backend: migrations, the admin site, joins and atomic blocks."""

import importlib
import io
import sys
import threading
from pathlib import Path
from tempfile import mkdtemp

import django
from django.conf import settings
from django.contrib.admin.apps import AdminConfig
from django.contrib.auth.apps import AuthConfig
from django.contrib.contenttypes.apps import ContentTypesConfig
from django.core.management import call_command
from django.db import IntegrityError, connection
from django.db.models import Count, Sum
from django.test import Client
from django_mongodb_backend import transaction
from pymongo.errors import DuplicateKeyError

from steps import db_name, done, kill_node, raises, same, step, together, uri

FIELD = "django_mongodb_backend.fields.ObjectIdAutoField"
for config in AdminConfig, AuthConfig, ContentTypesConfig:
    config.default_auto_field = FIELD
home = mkdtemp()
sys.path.insert(0, home)


def write(path, text=""):
    file = Path(home, path)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


for p in "shop", "shop/migrations", "moves", "moves/admin", "moves/auth", "moves/contenttypes":
    write(p + "/__init__.py")
write(
    "shop/models.py",
    """
from django.db import models
class Order(models.Model):
    number = models.IntegerField(unique=True)
class Line(models.Model):
    order = models.ForeignKey(Order, models.CASCADE)
    price = models.DecimalField(max_digits=8, decimal_places=2)
""",
)
write(
    "urls.py",
    """
from django.contrib import admin
from django.urls import path
urlpatterns = [path("admin/", admin.site.urls)]
""",
)
settings.configure(
    SECRET_KEY="made-up",
    ROOT_URLCONF="urls",
    ALLOWED_HOSTS=["*"],
    DEFAULT_AUTO_FIELD=FIELD,
    STATIC_URL="/s/",
    USE_TZ=True,
    DATABASES={"default": {"ENGINE": "django_mongodb_backend", "HOST": uri, "NAME": db_name}},
    INSTALLED_APPS=["django.contrib." + a for a in ("admin", "auth", "contenttypes", "sessions", "messages")]
    + ["django_mongodb_backend", "shop"],
    MIGRATION_MODULES={a: "moves." + a for a in ("admin", "auth", "contenttypes")},
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {
                "context_processors": [
                    "django.template.context_processors.request",
                    "django.contrib.auth.context_processors.auth",
                    "django.contrib.messages.context_processors.messages",
                ]
            },
        }
    ],
)
django.setup()
shop = importlib.import_module("shop.models")
Line, Order = shop.Line, shop.Order


def manage(*args):
    importlib.invalidate_caches()
    call_command(*args, stdout=io.StringIO())


@step
def makemigrations_and_migrate():
    manage("makemigrations", "admin", "auth", "contenttypes", "shop")
    manage("migrate")
    manage("migrate")


@step
def admin_and_auth():
    from django.contrib.auth.models import Group, Permission, User

    User.objects.create_superuser("ada", password="p")
    c = Client()
    assert c.login(username="ada", password="p")
    same(
        c.post(
            "/admin/auth/group/add/",
            {"name": "staff", "permissions": [str(p.pk) for p in Permission.objects.all()[:3]]},
        ).status_code,
        302,
    )
    same(Group.objects.get().permissions.count(), 3)
    for path in "", "auth/user/?q=AD", "auth/group/":
        same(c.get("/admin/" + path).status_code, 200)


kill_node()


@step
def joins_and_aggregates():
    for n in range(8):
        Line.objects.create(order=Order.objects.create(number=n), price="1.50")
    same(str(Line.objects.filter(order__number__gte=4).aggregate(s=Sum("price"))["s"]), "6.00")
    same(Order.objects.annotate(n=Count("line")).filter(n=1).count(), 8)
    raises(IntegrityError, lambda: Order.objects.create(number=1))


@step
def a_taken_value_in_atomic_is_an_IntegrityError():
    def twice():
        with transaction.atomic():
            Order.objects.create(number=1)

    raises(IntegrityError, twice)


@step
def four_atomic_blocks_at_once_each_on_its_own_order():
    meet = threading.Barrier(4)

    def one(i):
        with transaction.atomic():
            order = Order.objects.get(number=i)
            Line.objects.create(order=order, price="2.00")
            same(len(order.line_set.all()), 2)
            meet.wait(60)

    together(4, one)


applied = ["0001_initial"]


def migrate(*operations):
    name = f"{len(applied) + 1:04}_step"
    write(
        f"shop/migrations/{name}.py",
        f"""
from django.db import migrations, models
from django_mongodb_backend.fields import ObjectIdAutoField
class Migration(migrations.Migration):
    dependencies = [("shop", "{applied[-1]}")]
    operations = [{", ".join(operations)}]
""",
    )
    manage("migrate")
    applied.append(name)


@step
def AddField_RenameField_AddIndex():
    migrate(
        "migrations.AddField('order', 'note', models.TextField(default='x'))",
        "migrations.RenameField('order', 'note', 'text')",
        "migrations.AddIndex('order', models.Index(fields=['text'], name='t'))",
    )
    same(connection.database.shop_order.count_documents({"text": "x"}, hint="t"), 8)


@step
def a_unique_field_may_be_null_twice():
    migrate(
        "migrations.CreateModel('Person', [('id', ObjectIdAutoField(primary_key=True)),"
        " ('phone', models.CharField(max_length=20, unique=True, null=True))])"
    )
    connection.database.shop_person.insert_many([{"phone": None}, {"phone": None}, {"phone": "1"}])
    raises(DuplicateKeyError, lambda: connection.database.shop_person.insert_one({"phone": "1"}))


@step
def RenameModel():
    migrate("migrations.RenameModel('Line', 'Item')")
    same(connection.database.shop_item.count_documents({}), 12)


done()
