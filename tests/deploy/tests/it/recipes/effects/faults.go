// Joins a copy of the Go recipes, so that a test can fail each request to a provider. shop.rs describes the faults.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	restate "github.com/restatedev/sdk-go"
)

func init() {
	callProvider = callWithFaults
}

func faultOf(step string) string {
	text, err := os.ReadFile(filepath.Join(os.Getenv("TMPDIR"), "faults.json"))
	if err != nil {
		panic(err)
	}
	var faults map[string]string
	if err := json.Unmarshal(text, &faults); err != nil {
		panic(err)
	}
	return faults[step]
}

func callWithFaults(action string, request func() error) error {
	step := action + " 1"
	fault := faultOf(step)
	fmt.Println("step", step)
	if fault == "Refused" {
		return restate.ToTerminalError(errors.New("the provider has refused"))
	}
	if err := request(); err != nil || fault == "" {
		return err
	}
	fmt.Println("lost", step)
	if fault == "FailsAfterEffect" {
		return restate.ToTerminalError(errors.New("the provider has sent an invalid response"))
	}
	return errors.New("the provider does not answer")
}
