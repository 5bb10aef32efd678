// Package dataset reads the files in which people keep records, and finds out by
// itself what it was given. Every record comes out as the text of one JSON
// object: it keeps the order of the fields and the spelling of the numbers, and
// whoever takes it decides what the values become. BSON dumps and Parquet files
// have types of their own, and come out as documents.
//
//	r, err := dataset.Open(file, dataset.Options{}) // err: the whole file is refused
//	defer r.Close()
//	fmt.Println(r.Info())                           // CSV with semicolons, decimal commas, windows-1252, …
//	for {
//		rec, err := r.Next()
//		if err == io.EOF { break }
//		if bad := (*dataset.RowError)(nil); errors.As(err, &bad) { … continue }
//		if err != nil { return err }
//		… rec.JSON …
//	}
//
// The layers, each in a file of its own:
//
//	file ─ packed.go ─┬─ text.go ─┬─ json.go   lines, arrays, concatenated and pretty-printed
//	       unpacks    │  to UTF-8 └─ table.go  CSV and TSV
//	                  ├─ dump.go               BSON
//	                  └─ container.go          Parquet, and workbooks (workbook.go, sheet.go)
//
// What a file is gets decided by its first sampleBytes. What these leave open,
// such as a code page, or whether 1.234 is more or less than a thousand, is never
// guessed: Open refuses the file, and its error names the option that decides.
// A text file is read once and in bounded memory: some buffers of sampleBytes, and
// the largest record.
package dataset
