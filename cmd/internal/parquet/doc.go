// Package parquet converts between documents and Parquet files.
//
// It owns the mapping of types, and the schema that it derives from documents. The file format belongs to
// github.com/parquet-go/parquet-go.
//
// To write a file: Schema.Add with every document, NewWriter, Write with every document again, Close.
// To read one: NewReader, Next until io.EOF, Close.
package parquet
