package config

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

// HTTPAPI returns the limits and the origins of the HTTP API.
func (c Config) HTTPAPI() (cfg delegated.Config, err error) {
	cfg.Requests, cfg.Hosts = c.HTTPRequests, c.HTTPHosts
	if c.IsSet("http_rate") || c.HTTPRate != delegated.DefaultRate {
		cfg.Rate = cmp.Or(c.HTTPRate, -1)
	}
	cfg.Origins, err = c.origins()
	return cfg, err
}

// origins checks HTTPHosts, and parses HTTPOrigin. Its errors do not quote an entry of the latter,
// which may hold a password.
func (c Config) origins() (map[tapestry.AppID]string, error) {
	if err := httpcheck.Hosts(c.HTTPHosts).Check(); err != nil {
		return nil, fmt.Errorf("http_hosts: %w", err)
	}
	all := map[tapestry.AppID]string{}
	for i, entry := range c.HTTPOrigin {
		app, origin, ok := strings.Cut(entry, "=")
		err := stores.CheckOrigin(app, origin)
		switch {
		case !ok:
			err = errors.New("want APP=URL, such as apt=http://mirror.example.org/debian")
		case all[tapestry.AppID(app)] != "":
			err = fmt.Errorf("the application %q has an origin already", app)
		case c.HTTP == "":
			err = errors.New("it requires http")
		}
		if err != nil {
			return nil, fmt.Errorf("http_origin: entry %d: %w", i+1, err)
		}
		all[tapestry.AppID(app)] = origin
	}
	return all, nil
}
