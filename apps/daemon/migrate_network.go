package daemon

import (
	"context"
	"fmt"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// This file opens the state directories of release 0.1.0.

// keepNetwork keeps an upgraded daemon in the network that its state directory belongs to. Earlier
// versions parsed the network name as a YAML number or boolean, so "network: 0123" meant network
// "83".
func (d *Daemon) keepNetwork(store datastore.Datastore) error {
	former := d.cfg.FormerNetwork
	if former == "" {
		return nil
	}
	was, err := hasNetwork(store, former)
	if err != nil || !was {
		return err
	}
	is, err := hasNetwork(store, d.cfg.Network)
	if err != nil || is {
		return err
	}
	d.log.Warn("the daemon stays in the network to which its state directory belongs",
		"network", former, "config", "network: "+d.cfg.Network,
		"hint", fmt.Sprintf("set network: %q in the config file; to join network %s, use another state directory", former, d.cfg.Network))
	d.cfg.Network = former
	return nil
}

// hasNetwork reports whether the datastore holds node state for the network.
func hasNetwork(store datastore.Datastore, network string) (bool, error) {
	prefix := datastore.NewKey("/tapestry/" + network).String()
	for _, err := range datastore.QueryIter(context.Background(), store, query.Query{Prefix: prefix, KeysOnly: true, Limit: 1}) {
		if err != nil {
			return false, overlay.DatastoreError(err)
		}
		return true, nil
	}
	return false, nil
}
