package p2p

import (
	"testing"
	"time"
)

func TestClockConversion(t *testing.T) {
	c := newClock()
	if c.now() <= 0 {
		t.Error("time begins at", c.now())
	}
	at := time.Now().Add(time.Minute)
	if d := c.at(c.of(at)).Sub(at); d != 0 {
		t.Error("off by", d)
	}
}
