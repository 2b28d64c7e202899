// Package env sets the variables of the file .env, unless they are set already. Import it in each package that reads
// variables during its initialization. Otherwise Go can initialize that package first.
package env

import (
	"errors"
	"io/fs"
	"log"
	"os"
	"regexp"
	"strings"
)

// A value is in single quotes, in double quotes, or ends before a comment. A dollar sign has no special meaning.
var assignment = regexp.MustCompile(
	`(?m)^[ \t]*(?:export[ \t]+)?([\w.]+)[ \t]*=(?:[ \t]*'([^']*)'|[ \t]*"((?:[^"\\]|\\.)*)"|(.*?))(?:[ \t]+#.*)?[ \t]*$`)

var escapes = strings.NewReplacer(`\n`, "\n", `\"`, `"`, `\\`, `\`)

func init() {
	content, err := os.ReadFile(".env")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Fatal(err)
	}
	for name, value := range parse(string(content)) {
		if _, isSet := os.LookupEnv(name); !isSet {
			os.Setenv(name, value)
		}
	}
}

func parse(text string) map[string]string {
	// Editors on Windows add these.
	text = strings.TrimPrefix(text, "\ufeff")
	text = strings.ReplaceAll(text, "\r\n", "\n")
	variables := map[string]string{}
	for _, found := range assignment.FindAllStringSubmatch(text, -1) {
		// Only one of the three forms has matched.
		variables[found[1]] = found[2] + escapes.Replace(found[3]) + strings.TrimSpace(found[4])
	}
	return variables
}
