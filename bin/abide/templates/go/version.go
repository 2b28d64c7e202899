package main

import (
	"cmp"
	"slices"
	"strconv"

	restate "github.com/restatedev/sdk-go"
)

// The version of new invocations, once this build is registered.
const currentVersion = "1"

// The versions whose steps this build can take.
var knownVersions = []int{1}

// withVersion declares the current version. Pass it to each service.
var withVersion = restate.WithMetadata("abide.version", currentVersion)

// version returns the version with which the invocation has begun. To add a step while invocations are in progress,
// raise the two values above, and put the step into `if version(ctx) >= 2`.
func version(ctx restate.Context) int {
	header := cmp.Or(ctx.Request().Headers.Get("x-abide-version"), "1")
	number, err := strconv.Atoi(header)
	if err != nil || !slices.Contains(knownVersions, number) {
		// Abide retries after a panic, so the invocation waits for a build that knows its version.
		panic("this build does not know version " + header)
	}
	return number
}
