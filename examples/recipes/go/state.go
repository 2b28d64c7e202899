package main

import (
	restate "github.com/restatedev/sdk-go"
)

var cart = restate.NewObject("Cart").
	Handler("add", restate.NewObjectHandler(addItem)).
	Handler("clear", restate.NewObjectHandler(clearCart)).
	Handler("items", restate.NewObjectSharedHandler(listItems))

// One such handler runs at a time for each key, so no addition is lost.
func addItem(ctx restate.ObjectContext, item string) (int, error) {
	items, err := restate.Get[[]string](ctx, "items")
	if err != nil {
		return 0, err
	}
	items = append(items, item)
	restate.Set(ctx, "items", items)
	return len(items), nil
}

func clearCart(ctx restate.ObjectContext, _ restate.Void) (restate.Void, error) {
	restate.ClearAll(ctx)
	return restate.Void{}, nil
}

// A shared handler only reads, and does not wait for the others.
func listItems(ctx restate.ObjectSharedContext, _ restate.Void) ([]string, error) {
	items, err := restate.Get[[]string](ctx, "items")
	// A nil slice would be null in JSON.
	return append([]string{}, items...), err
}
