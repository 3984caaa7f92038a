package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// app separates this application's objects and messages from others in the same overlay.
const app tapestry.AppID = "weather"

// forecasts is the object that every replica publishes. Clients know nothing else about replicas.
var forecasts = tapestry.GUIDFromBytes([]byte("forecasts"))

// serve makes node a replica, which puts the given name in its replies.
func serve(ctx context.Context, node *tapestry.Node, name string) error {
	node.Handle(app, tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
		return fmt.Appendf(nil, "%s replies: sunny in %s", name, m.Payload), nil
	}))
	return node.PublishObject(ctx, forecasts, app)
}

// ask returns the nearest replica's forecast for a city, and the duration of the whole call.
func ask(ctx context.Context, node *tapestry.Node, city string, opts ...tapestry.SendOption) (string, time.Duration, error) {
	began := time.Now()
	delivery, err := call(ctx, node, city, opts)
	if errors.Is(err, tapestry.ErrMaybeDelivered) {
		// The replica has crashed or hangs. Only the application knows that a retry is safe.
		delivery, err = call(ctx, node, city, opts)
	}
	return string(delivery.Reply), time.Since(began), err
}

// call makes one attempt. Its timeout is how the node learns that a replica hangs.
func call(ctx context.Context, node *tapestry.Node, city string, opts []tapestry.SendOption) (tapestry.Delivery, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return node.RouteToObject(ctx, forecasts, app, []byte(city), opts...)
}
