// Package sink has the destinations of sinks: webhooks, Kafka, and files in a folder or bucket.
//
// It formats events and sends them. The engine reads the changes, retries and stores the position.
//
// A definition has secrets, also in its URL. No error of this package repeats any of them.
package sink
