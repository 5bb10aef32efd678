package main

import (
	"bytes"
	"math/rand"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// TestMongoDocument: the document has the size that was asked for, and the bytes that the driver would make.
func TestMongoDocument(t *testing.T) {
	got := new(mongodb).AppendDoc([]byte("x"), 7, rand.New(rand.NewSource(1)), 1000)[1:]
	var d bson.D
	if err := bson.Unmarshal(got, &d); err != nil {
		t.Fatal(err)
	}
	if want, err := bson.Marshal(d); err != nil || !bytes.Equal(got, want) || len(got) != 1000 || len(d) != 12 {
		t.Errorf("%d bytes: %v, %v", len(got), d, err)
	}
}
