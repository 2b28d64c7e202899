package main

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	restate "github.com/restatedev/sdk-go"
)

var order = restate.NewWorkflow("Order").
	Handler("run", restate.NewWorkflowHandler(runOrder)).
	Handler("decide", restate.NewWorkflowSharedHandler(decide)).
	Handler("status", restate.NewWorkflowSharedHandler(status))

// Answer is what the person sends. Approved is a pointer, so that a missing field does not count as a refusal.
type Answer struct {
	Code     string `json:"code"`
	Approved *bool  `json:"approved"`
}

// runOrder returns "approved", "rejected" or "expired".
func runOrder(ctx restate.WorkflowContext, address string) (string, error) {
	id := restate.UUID(ctx).String()
	code := restate.UUID(ctx).String()
	restate.Set(ctx, "code", code)
	text := fmt.Sprintf("please approve %s with the code %s", restate.Key(ctx), code)
	ask := func(restate.RunContext) error { return sendMail(id, text) }
	if err := restate.RunVoid(ctx, ask, restate.WithName("ask for approval")); err != nil {
		return "", err
	}

	decision, err := awaitDecision(ctx)
	if err != nil || decision != "approved" {
		return decision, err
	}
	deliver := func(restate.RunContext) error { return ship(id, address) }
	return decision, restate.RunVoid(ctx, deliver, restate.WithName("ship"))
}

func awaitDecision(ctx restate.WorkflowContext) (string, error) {
	answer := restate.Promise[string](ctx, "decision")
	timeout := restate.After(ctx, 3*24*time.Hour)
	first, err := restate.WaitFirst(ctx, answer, timeout)
	if err != nil {
		return "", err
	}
	if first == timeout {
		if err := answer.Resolve("expired"); err != nil {
			// An answer that has just arrived wins. Any other error, such as a cancellation, ends the workflow.
			if decision, _ := answer.Peek(); decision == "" {
				return "", err
			}
		}
	}
	return answer.Result()
}

func decide(ctx restate.WorkflowSharedContext, answer Answer) (restate.Void, error) {
	if answer.Code == "" || answer.Approved == nil {
		return restate.Void{}, restate.ToTerminalError(errors.New("send a code, and true or false"), restate.WithErrorCode(400))
	}
	code, err := restate.Get[string](ctx, "code")
	if err != nil {
		return restate.Void{}, err
	}
	if answer.Code != code {
		return restate.Void{}, restate.ToTerminalError(errors.New("no order has asked for this answer"), restate.WithErrorCode(404))
	}
	decision := "rejected"
	if *answer.Approved {
		decision = "approved"
	}
	// A promise is resolved once. A second answer, or one after the timeout, fails with status 409.
	return restate.Void{}, restate.Promise[string](ctx, "decision").Resolve(decision)
}

func status(ctx restate.WorkflowSharedContext, _ restate.Void) (string, error) {
	decision, err := restate.Promise[string](ctx, "decision").Peek()
	return cmp.Or(decision, "undecided"), err
}
