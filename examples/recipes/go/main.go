// Serves all recipes.
package main

import (
	"log"

	"github.com/restatedev/sdk-go/server"
)

func main() {
	endpoint := server.NewRestate().Bind(reports).Bind(order).Bind(checkout).Bind(cart).Bind(providers)
	if err := serve(endpoint); err != nil {
		log.Fatal(err)
	}
}
