// Package assist lets a language model query a cluster. It describes collections, runs read-only pipelines
// within limits, and turns a question into a pipeline (Ask). idb ask, the dashboard and idb mcp use it.
//
// It has no permissions of its own: every read goes through the caller's client. A model's reply is untrusted
// input. What a model receives from Ask is built in two places, describe and feedback.
package assist
