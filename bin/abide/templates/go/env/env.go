// Package env sets the variables of the file .env, unless they are set already. Import it in each package that reads
// variables during its initialization. Otherwise Go can initialize that package first.
//
// Put a value that contains $ or # in single quotes.
package env

import (
	"errors"
	"io/fs"
	"log"

	"github.com/subosito/gotenv"
)

func init() {
	if err := gotenv.Load(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Fatalf("cannot read .env: %v", err)
	}
}
