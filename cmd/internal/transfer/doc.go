// Package transfer imports files and running MongoDB deployments, and exports collections. Package cli has the flags
// and the help of its commands.
package transfer
