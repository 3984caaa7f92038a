package config

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/forward"
)

// Forwarding parses the settings expose, connect, proxy and proxy_names.
func (c Config) Forwarding() (s forward.Settings, err error) {
	s.Expose, s.Connect, err = c.Services()
	if err != nil {
		return s, err
	}
	s.Proxy, err = forward.ParseProxy(c.Proxy, c.ProxyNames)
	return s, err
}

// Services parses the settings expose and connect.
func (c Config) Services() (exposed []forward.ExposeSpec, connected []forward.ConnectSpec, err error) {
	for _, text := range c.Expose {
		spec, err := forward.ParseExpose(text)
		if err != nil {
			return nil, nil, fmt.Errorf("expose: %w", err)
		}
		exposed = append(exposed, spec)
	}
	for _, text := range c.Connect {
		spec, err := forward.ParseConnect(text)
		if err != nil {
			return nil, nil, fmt.Errorf("connect: %w", err)
		}
		connected = append(connected, spec)
	}
	return exposed, connected, nil
}
