// Stands in for the APIs of other companies. Like a real API, each function ignores a repeated request with the same
// idempotency key, and has inputs for tests that make it fail.

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	restate "github.com/restatedev/sdk-go"
)

// Lets tests see what has happened.
var providers = restate.NewService("Providers").Handler("effects", restate.NewServiceHandler(listEffects))

// callProvider makes each request. A test can replace it to make requests fail.
var callProvider = func(_ string, request func() error) error { return request() }

var ledger = struct {
	sync.Mutex
	// The subject of each effect, by its action and its idempotency key.
	subjects map[[2]string]string
	effects  []string
}{subjects: map[[2]string]string{}}

func listEffects(ctx restate.Context, word string) ([]string, error) {
	list := func(restate.RunContext) ([]string, error) {
		ledger.Lock()
		defer ledger.Unlock()
		found := []string{}
		for _, effect := range ledger.effects {
			if strings.Contains(effect, word) {
				found = append(found, effect)
			}
		}
		return found, nil
	}
	return restate.Run(ctx, list, restate.WithName("list"))
}

func sendMail(key string, text string) error {
	return perform("mail", key, text, nil)
}

func reserve(key string, item string) error {
	return perform("reserve", key, item, nil)
}

func release(key string) error {
	return revert("reserve", "release", key)
}

// charge refuses a card that starts with "declined".
func charge(key string, card string) error {
	var refusal error
	if strings.HasPrefix(card, "declined") {
		refusal = restate.ToTerminalError(errors.New("the card was declined"), restate.WithErrorCode(402))
	}
	return perform("charge", key, card, refusal)
}

func refund(key string) error {
	return revert("charge", "refund", key)
}

// ship refuses an address that starts with "nowhere".
func ship(key string, address string) error {
	var refusal error
	if strings.HasPrefix(address, "nowhere") {
		refusal = restate.ToTerminalError(fmt.Errorf("cannot ship to %s", address), restate.WithErrorCode(422))
	}
	return perform("ship", key, address, refusal)
}

func recall(key string) error {
	return revert("ship", "recall", key)
}

// render has no idempotency key, so tests see each execution. A name that starts with "endless" takes an hour.
func render(ctx context.Context, name string) (string, error) {
	duration := 200 * time.Millisecond
	if strings.HasPrefix(name, "endless") {
		duration = time.Hour
	}
	err := callProvider("render", func() error {
		key := rand.Text()
		record("begin", key, name)
		defer record("end", key, name)
		select {
		case <-time.After(duration):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return name + ".pdf", err
}

func perform(action string, key string, subject string, refusal error) error {
	return callProvider(action, func() error {
		if refusal == nil {
			record(action, key, subject)
		}
		return refusal
	})
}

// revert does nothing if the action has not happened.
func revert(action string, opposite string, key string) error {
	return callProvider(opposite, func() error {
		ledger.Lock()
		subject, hasHappened := ledger.subjects[[2]string{action, key}]
		ledger.Unlock()
		if hasHappened {
			record(opposite, key, subject)
		}
		return nil
	})
}

func record(action string, key string, subject string) {
	ledger.Lock()
	defer ledger.Unlock()
	if _, isRepeated := ledger.subjects[[2]string{action, key}]; !isRepeated {
		ledger.subjects[[2]string{action, key}] = subject
		ledger.effects = append(ledger.effects, action+" "+subject)
		fmt.Println(action, subject)
	}
}
