// Command site writes the manual as static files into a directory. make site runs it.
package main

import (
	"log"
	"os"

	"github.com/impossibledb/idb/cmd/internal/dashboard"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: site DIRECTORY")
	}
	if err := dashboard.WriteSite(os.Args[1]); err != nil {
		log.Fatal("site: ", err)
	}
}
