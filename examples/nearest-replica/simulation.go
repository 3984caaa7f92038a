package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const clientSite = "paris"

var replicaSites = []string{"sydney", "tokyo", "frankfurt", "virginia"}

// rttMillis holds the round-trip times between the sites.
var rttMillis = map[string]map[string]int{
	"paris":     {"frankfurt": 10, "virginia": 80, "tokyo": 220, "sydney": 280},
	"frankfurt": {"virginia": 90, "tokyo": 230, "sydney": 290},
	"virginia":  {"tokyo": 150, "sydney": 200},
	"tokyo":     {"sydney": 110},
}

// simulate runs the replicas and a client on an in-memory network. The nearest replica hangs,
// recovers and crashes.
func simulate(ctx context.Context, out io.Writer) error {
	overlay := tapestrytest.NewOverlay()
	defer overlay.Close()
	for from, row := range rttMillis {
		for to, millis := range row {
			overlay.SetRTT(from, to, time.Duration(millis)*time.Millisecond)
		}
	}

	fmt.Fprintf(out, "Starting replicas in %s.\n", strings.Join(replicaSites, ", "))
	replicas := map[string]*tapestry.Node{}
	for _, site := range replicaSites {
		replicas[site] = overlay.Add(site)
		if err := serve(ctx, replicas[site], site); err != nil {
			return err
		}
	}

	fmt.Fprintf(out, "\nA client in %s, which has no replica, asks three times.\n", clientSite)
	client := overlay.Add(clientSite)
	if err := compare(ctx, client, replicas, out); err != nil {
		return err
	}

	fmt.Fprintln(out, "\nThe handler in frankfurt hangs. One attempt times out.")
	replicas["frankfurt"].Handle(app, tapestry.HandlerFunc(hang))
	if err := askThrice(ctx, client, out); err != nil {
		return err
	}

	fmt.Fprintln(out, "\nIt recovers, and a second later it has its calls back.")
	if err := serve(ctx, replicas["frankfurt"], "frankfurt"); err != nil {
		return err
	}
	time.Sleep(time.Second)
	if err := askThrice(ctx, client, out); err != nil {
		return err
	}

	fmt.Fprintln(out, "\nThe replica in frankfurt crashes. The next call has to detect that.")
	overlay.Kill(replicas["frankfurt"])
	if err := askThrice(ctx, client, out); err != nil {
		return err
	}

	replica := overlay.Add(clientSite, tapestry.WithWeight(0))
	if err := rollOut(ctx, client, replica, out); err != nil {
		return err
	}
	return stayNearby(ctx, client, replica, out)
}

func rollOut(ctx context.Context, client, replica *tapestry.Node, out io.Writer) error {
	fmt.Fprintln(out, "\nA replica starts in paris with WithWeight(0), so it gets no calls yet.")
	if err := serve(ctx, replica, clientSite); err != nil {
		return err
	}
	if err := askThrice(ctx, client, out); err != nil {
		return err
	}
	fmt.Fprintln(out, "\nIt calls SetWeight(100), and the client soon follows.")
	if err := replica.SetWeight(100); err != nil {
		return err
	}
	for forecast := ""; !strings.HasPrefix(forecast, clientSite); {
		var err error
		if forecast, _, err = ask(ctx, client, "Lisbon"); err != nil {
			return err
		}
	}
	return askThrice(ctx, client, out)
}

func stayNearby(ctx context.Context, client, replica *tapestry.Node, out io.Writer) error {
	fmt.Fprintln(out, "\nWith OnlyWithin(5ms), calls consider only that replica.")
	nearby := tapestry.OnlyWithin(5 * time.Millisecond)
	if err := askThrice(ctx, client, out, nearby); err != nil {
		return err
	}
	fmt.Fprintln(out, "\nIt withdraws the object, and those calls fail at once.")
	if err := replica.UnpublishObject(ctx, forecasts, app); err != nil {
		return err
	}
	return askThrice(ctx, client, out, nearby)
}

func hang(ctx context.Context, _ tapestry.Message) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func askThrice(ctx context.Context, client *tapestry.Node, out io.Writer, opts ...tapestry.SendOption) error {
	for range 3 {
		forecast, took, err := ask(ctx, client, "Lisbon", opts...)
		if errors.Is(err, tapestry.ErrNotNearby) {
			forecast = "no replica nearby"
		} else if err != nil {
			return err
		}
		printTimed(out, took, forecast)
	}
	return nil
}

// compare prints the times of three calls beside that of a call to a random replica.
func compare(ctx context.Context, client *tapestry.Node, replicas map[string]*tapestry.Node, out io.Writer) error {
	if err := askThrice(ctx, client, out); err != nil {
		return err
	}
	var total time.Duration
	for _, replica := range replicas {
		delivery, err := client.RouteToNode(ctx, replica.ID(), app, []byte("Lisbon"), tapestry.Exactly)
		if err != nil {
			return err
		}
		total += delivery.RTT
	}
	printTimed(out, total/time.Duration(len(replicas)), "is what a random live replica takes on average")
	return nil
}
