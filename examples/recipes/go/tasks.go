package main

import (
	"time"

	restate "github.com/restatedev/sdk-go"
)

var reports = restate.NewService("Reports").
	Handler("build", restate.NewServiceHandler(build)).
	Handler("plan", restate.NewServiceHandler(plan))

// build is the task.
func build(ctx restate.Context, name string) (string, error) {
	step := func(run restate.RunContext) (string, error) { return render(run, name) }
	return restate.Run(ctx, step, restate.WithName("render"))
}

// plan enqueues the task for tomorrow and for now, and waits for the result of the second.
func plan(ctx restate.Context, _ restate.Void) (string, error) {
	queue := restate.ServiceSend(ctx, "Reports", "build")
	queue.Send("final", restate.WithDelay(24*time.Hour))
	task := queue.Send("draft")
	return restate.AttachInvocation[string](ctx, task.GetInvocationId()).Response()
}
