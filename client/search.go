package client

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// TextIndex returns the definition of a text index, which serves the filter Text. The field "$**" stands for
// all strings. Index.Options may have weights, default_language and language_override (docs/text-search.md).
func TextIndex(fields ...string) Index { return Index{Kind: api.TextIndex, Fields: fields} }

// SearchIndex returns the definition of a search index, which serves the option Search. The definition has the
// syntax of MongoDB Search (docs/text-search.md). nil indexes all fields.
func SearchIndex(name string, definition any) Index {
	if definition == nil {
		definition = D{"mappings": D{"dynamic": true}}
	}
	return Index{Name: name, Kind: api.SearchIndex, Fields: []string{"$**"}, Options: definition}
}

// Text is the filter for documents that have any of some words, all "quoted phrases", and none of the -negated
// ones. The collection needs a TextIndex. Document.Score is the text score.
//
//	articles.Find(ctx, client.Text("coffee -tea"), client.ByTextScore(), client.Limit(10))
func Text(words string) D { return D{"$text": D{"$search": words}} }

// ByTextScore sorts the results of a Text filter, the best first.
func ByTextScore() ReadOption {
	meta := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "$meta"), "textScore")
	return SortBy(append(doc.AppendString(doc.AppendMapHead(nil, 1), "score"), meta...))
}

// Search has a query find documents with a SearchIndex, the best first unless it has a Sort. spec is that of a
// $search stage. The query's filter applies too, and Document.Score is the BM25 score.
//
//	articles.Find(ctx, nil, client.Search(client.D{"text": client.D{"path": "body", "query": "coffee"}}), client.Limit(10))
func Search(spec any) ReadOption { return rankedBy("$search", spec) }

// RankBy is the general form of Search and Similar. stage is a document with one field, such as "$search".
func RankBy(stage any) ReadOption { return ReadOption{kind: optRank, any: stage} }

// rankedBy makes a query a ranked find of a kind.
func rankedBy(kind string, spec any) ReadOption { return RankBy(D{kind: spec}) }

// Highlight is a passage of a document that has words of a search.
type Highlight struct {
	Path  string          `idb:"path"`
	Score float64         `idb:"score"`
	Texts []HighlightText `idb:"texts"`
}

// HighlightText is a part of a passage.
type HighlightText struct {
	Value string `idb:"value"`
	Type  string `idb:"type"` // "hit" for a word of the search, otherwise "text"
}

// Highlights returns the passages that a Search with the option highlight has found, the best first.
func (d *Document) Highlights() (all []Highlight, err error) {
	if raw := d.Meta("searchHighlights"); raw != nil {
		err = raw.Decode(&all)
	}
	return all, err
}
