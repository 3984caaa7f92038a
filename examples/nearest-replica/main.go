// Command nearest-replica runs an HTTP service with a replica in each of three zones, on a
// simulated network. A client in each zone calls the service by name, before and after one of the
// replicas shuts down.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

var zones = []string{"europe", "america", "asia"}

func main() {
	if err := run(context.Background(), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer) error {
	// A real program gets its node from tapestry.Open; see docs/start.md.
	overlay := tapestrytest.NewOverlay()
	defer overlay.Close()
	overlay.SetRTT("europe", "america", 80*time.Millisecond)
	overlay.SetRTT("america", "asia", 140*time.Millisecond)
	overlay.SetRTT("europe", "asia", 220*time.Millisecond)

	replicas, clients := map[string]*service.Listener{}, map[string]*http.Client{}
	for _, zone := range zones {
		l, err := service.Listen(ctx, overlay.Add(zone), "weather")
		if err != nil {
			return err
		}
		go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "sunny in ", zone) }))
		replicas[zone] = l
		clients[zone] = &http.Client{Transport: service.NewDialer(overlay.Add(zone)).Transport()}
	}
	if err := callFromEachZone(clients, out); err != nil {
		return err
	}
	fmt.Fprintln(out, "the replica in europe shuts down")
	if err := replicas["europe"].Shutdown(ctx); err != nil {
		return err
	}
	return callFromEachZone(clients, out)
}

func callFromEachZone(clients map[string]*http.Client, out io.Writer) error {
	for _, zone := range zones {
		began := time.Now()
		resp, err := clients[zone].Get("http://weather/today")
		if err != nil {
			return err
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "client in %s: %s (%v)\n", zone, body, time.Since(began).Round(time.Millisecond))
	}
	return nil
}
