// Command meeting draws the README's picture of a publish and a lookup that meet on their way to
// the root. It runs the protocol in the simulator, and takes both routes from the messages:
//
//	go run ./internal/sim/meeting > docs/pictures/meeting.svg
//
// The same code always draws the same picture. It is not part of go generate, because a change to
// the protocol may select other routes, whose labels need a visual check.
package main

import (
	"log"
	"os"
)

func main() {
	s, err := trace()
	if err != nil {
		log.Fatal(err)
	}
	if _, err := os.Stdout.Write(draw(s)); err != nil {
		log.Fatal(err)
	}
}
