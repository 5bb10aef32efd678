// Package differential sends the same random commands to idb and to a real MongoDB server, and compares
// the results. It consists of tests; make differential runs them.
//
// A round is a function of its seed: two collections with random documents and indexes, and some hundred
// commands. After each write the documents are compared too. A difference is printed with its seed, and
// with the smallest command and the fewest documents that still show it. The differences that the test
// tolerates are in tolerated_test.go, each with the sentence of the manual that describes it.
package differential
