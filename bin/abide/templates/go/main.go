// A service with one durable handler.
package main

import (
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/server"

	_ "greeter/env" // Reads .env. Each package that needs it before main() must import it too.
)

func greet(ctx restate.Context, name string) (string, error) {
	// Put side effects into steps. Once the result of a step is stored, the step never runs again.
	// Name each step, so that a check of a new build notices if one is missing.
	draw := func(restate.RunContext) (int, error) { return rand.IntN(1000), nil }
	ticket, err := restate.Run(ctx, draw, restate.WithName("draw a ticket"))
	if err != nil {
		return "", err
	}
	// Kill this process during the sleep: the handler continues with the same ticket.
	if err := restate.Sleep(ctx, time.Second); err != nil {
		return "", err
	}
	return fmt.Sprintf("Hello %s, your ticket is %d.", name, ticket), nil
}

func main() {
	greeter := restate.NewService("Greeter", withVersion).Handler("greet", restate.NewServiceHandler(greet))
	if err := serve(server.NewRestate().Bind(greeter)); err != nil {
		log.Fatal(err)
	}
}
