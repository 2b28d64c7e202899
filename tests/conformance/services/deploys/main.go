package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/server"
)

func effect(name string, step string) func(restate.RunContext) (bool, error) {
	return func(restate.RunContext) (bool, error) {
		fmt.Println("effect", name, step)
		time.Sleep(time.Second)
		_, err := os.Stat("done")
		return err == nil, nil
	}
}

func place(ctx restate.Context, name string) (int, error) {
	if version(ctx) >= 2 {
		if _, err := restate.Run(ctx, effect(name, "fraud"), restate.WithName("check fraud")); err != nil {
			return 0, err
		}
	}
	for parcel := 0; ; parcel++ {
		isDone, err := restate.Run(ctx, effect(name, strconv.Itoa(parcel)), restate.WithName("pack"))
		if err != nil {
			return 0, err
		}
		if isDone {
			return version(ctx), nil
		}
	}
}

func main() {
	order := restate.NewService("Order", restate.WithMetadata("abide.version", os.Getenv("VERSION")))
	order.Handler("place", restate.NewServiceHandler(place))
	if err := serve(server.NewRestate().Bind(order)); err != nil {
		log.Fatal(err)
	}
}
