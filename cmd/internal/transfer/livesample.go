package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

const (
	// sampleDocuments and sampleBytes bound what a check reads of one collection.
	sampleDocuments = 1000
	sampleBytes     = 64 << 20
	// namedDocuments is how many rejected documents of a collection the report names. It counts the others.
	namedDocuments = 10
)

// documents inserts a random sample of a collection into the temporary node, which has its indexes, and reports
// the documents that are rejected.
func (k *liveCheck) documents(ctx context.Context, c liveCollection) error {
	namespace := c.database + "." + c.collection
	sample, repeated, err := k.from.sample(ctx, c)
	if rejected, ok := errors.AsType[mongo.CommandError](err); ok && rejected.Code != 0 {
		k.Unchecked = append(k.Unchecked, "the documents of "+namespace+": "+rejected.Message)
		return nil
	} else if err != nil {
		return k.from.explain(err)
	}
	k.Documents += len(sample)
	scratch := k.scratch.Database(c.database).Collection(c.collection)
	failures := 0
	reject := func(document driver.Raw, why string) {
		failures++
		if failures <= namedDocuments {
			k.report(namespace, fmt.Sprintf("document with _id %s", keyOfDocument(document)), why)
		} else {
			k.report(namespace, "another document", "it cannot be stored either")
		}
	}
	for _, document := range repeated {
		reject(document, errRepeatedID.Error())
	}
	err = insertSample(ctx, scratch, sample, reject)
	if err == nil && len(sample) > 0 { // the profiled commands run on empty collections
		_, err = scratch.DeleteMany(ctx, driver.D{})
	}
	return err
}

// sample returns random documents with different IDs, and those of a time series that repeat one of the IDs.
func (s *liveSource) sample(ctx context.Context, c liveCollection) (sample, repeated []driver.Raw, err error) {
	stages := driver.A{driver.M{"$sample": driver.M{"size": sampleDocuments}}}
	cur, err := s.collection(c).Aggregate(ctx, stages, options.Aggregate().SetAllowDiskUse(true))
	if err != nil {
		return nil, nil, err
	}
	defer cur.Close(ctx)
	seen := map[string]driver.Raw{}
	for bytes := 0; bytes < sampleBytes && cur.Next(ctx); bytes += len(cur.Current) {
		key := string(keyOfDocument(cur.Current))
		document := slices.Clone(cur.Current)
		switch {
		case seen[key] == nil:
			seen[key] = document
			sample = append(sample, document)
		case c.isSeries() && !slices.Equal(seen[key], document): // $sample can return one document twice
			repeated = append(repeated, document)
		}
	}
	return sample, repeated, cur.Err()
}

// insertSample calls reject for each document that cannot be stored. A validator may be newer than a document,
// and does not count. A command that fails as a whole is repeated in halves.
func insertSample(ctx context.Context, to *mongo.Collection, sample []driver.Raw, reject func(document driver.Raw, why string)) error {
	if len(sample) == 0 {
		return nil
	}
	_, err := to.InsertMany(ctx, sample, options.InsertMany().SetOrdered(false).SetBypassDocumentValidation(true))
	if some, ok := errors.AsType[mongo.BulkWriteException](err); ok {
		for _, e := range some.WriteErrors {
			if !mongo.IsDuplicateKeyError(e) { // it may have changed during the sample, or an earlier attempt has stored it
				reject(sample[e.Index], e.Message)
			}
		}
		return nil
	}
	whole, ok := errors.AsType[mongo.CommandError](err)
	switch {
	case !ok || whole.Code == 0:
		return err
	case len(sample) == 1:
		reject(sample[0], whole.Message)
		return nil
	}
	half := len(sample) / 2
	return errors.Join(insertSample(ctx, to, sample[:half], reject), insertSample(ctx, to, sample[half:], reject))
}
