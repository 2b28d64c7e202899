package main

import (
	"errors"
	"slices"

	restate "github.com/restatedev/sdk-go"
)

var checkout = restate.NewService("Checkout").Handler("buy", restate.NewServiceHandler(buy))

// Purchase is the input of a checkout.
type Purchase struct {
	Item    string `json:"item"`
	Card    string `json:"card"`
	Address string `json:"address"`
}

type step struct {
	name string
	run  func() error
}

func (s step) take(ctx restate.Context) error {
	return restate.RunVoid(ctx, func(restate.RunContext) error { return s.run() }, restate.WithName(s.name))
}

func buy(ctx restate.Context, purchase Purchase) (string, error) {
	if purchase.Item == "" || purchase.Card == "" || purchase.Address == "" {
		return "", restate.ToTerminalError(errors.New("a field is missing"), restate.WithErrorCode(400))
	}
	id := restate.UUID(ctx).String()
	plan := []struct{ do, undo step }{
		{step{"reserve", func() error { return reserve(id, purchase.Item) }}, step{"release", func() error { return release(id) }}},
		{step{"charge", func() error { return charge(id, purchase.Card) }}, step{"refund", func() error { return refund(id) }}},
		{step{"ship", func() error { return ship(id, purchase.Address) }}, step{"recall", func() error { return recall(id) }}},
	}
	var undo []step
	for _, next := range plan {
		// Add each compensation before its step: a step that fails can still have had its effect.
		undo = append(undo, next.undo)
		// A step returns only terminal errors. Abide retries the others, so they undo nothing.
		if err := next.do.take(ctx); err != nil {
			return "", compensate(ctx, undo, err)
		}
	}
	return purchase.Item + " is on its way", nil
}

// compensate returns the cause, or the error of the first compensation that fails. Do not defer it: deferred functions
// also run when an attempt only suspends.
func compensate(ctx restate.Context, undo []step, cause error) error {
	for _, compensation := range slices.Backward(undo) {
		if err := compensation.take(ctx); err != nil {
			return err
		}
	}
	return cause
}
