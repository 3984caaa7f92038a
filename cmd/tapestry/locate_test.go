package main

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/control"
)

func TestLocatePrintsTheURLOfTheCleanedPath(t *testing.T) {
	replicas := []control.Replica{{URL: "http://store"}, {}}
	expandURLs(replicas, "./pool/.//a b")
	if replicas[0].URL != "http://store/pool/a%20b" || replicas[1].URL != "" {
		t.Errorf("%+v", replicas)
	}
}
