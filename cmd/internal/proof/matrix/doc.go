// Package matrix tests every feature of a collection with every operation on it.
//
// Each feature registers samples (router/engine/sample). A cell gives a collection one sample, runs one
// operation through the command line, and compares the result with a model. It has its own simulated clusters,
// and runs in virtual time. A cell passes in one of three ways:
//
//	works     the documents are as the model expects, and the sample's probe succeeds
//	rejected  a command fails with an error that names the feature, and changes nothing
//	reported  something is left out, and the operation's output names the feature
//
// testdata/known-failures.txt lists the other cells, and may only shrink. testdata/released.txt has the cells
// that work in the latest release, which must not become rejections, unless testdata/corrected.txt names the wrong
// result that the release gave. make golden writes the results to docs/compatibility.md.
package matrix
