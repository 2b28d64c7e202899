// Run these tests with `abide test -- go test -count=1 ./...`.
package main

import (
	"os"
	"strings"
	"testing"

	"github.com/restatedev/sdk-go/ingress"
)

func connect(t *testing.T) *ingress.Client {
	url := os.Getenv("ABIDE_INGRESS_URL")
	if url == "" {
		t.Fatal("run the tests with `abide test -- go test -count=1 ./...`")
	}
	return ingress.NewClient(url)
}

func TestAGreetingHasTheNameAndATicket(t *testing.T) {
	greeting, err := ingress.Service[string, string](connect(t), "Greeter", "greet").Request(t.Context(), "Ada")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(greeting, "Hello Ada, your ticket is ") {
		t.Errorf("unexpected greeting %q", greeting)
	}
}
