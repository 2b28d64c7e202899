package main

import (
	"fmt"
	"time"

	restate "github.com/restatedev/sdk-go"
)

var booking = restate.NewService("Booking", withVersion).Handler("book", restate.NewServiceHandler(book))

func book(ctx restate.Context, guest string) (int, error) {
	steps := []string{"reserve", "flight", "hotel"}
	// screen: if version(ctx) >= 2 { steps = append([]string{"screen"}, steps...) }
	labels := map[string]string{"x-abide-label-guest": guest, "x-abide-label-hotel": "ritz", "x-source": "web"}
	restate.ServiceSend(ctx, "Greeter", "greet").Send(guest, restate.WithHeaders(labels))
	for _, step := range steps {
		effect := func(restate.RunContext) error {
			fmt.Println("effect", guest, step)
			time.Sleep(300 * time.Millisecond)
			return nil
		}
		if err := restate.RunVoid(ctx, effect, restate.WithName(step)); err != nil {
			return 0, err
		}
	}
	restate.ObjectSend(ctx, "restate.streams", "Booking/"+guest+"/progress", "append").Send("booked")
	return version(ctx), nil
}
