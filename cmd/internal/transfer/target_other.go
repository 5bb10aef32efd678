//go:build !unix

package transfer

import (
	"io/fs"
	"os"
)

func names(fs.FileInfo) uint64 { return 1 }

func likeOwner(*os.File, fs.FileInfo) error { return nil }
