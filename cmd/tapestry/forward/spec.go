// Package forward connects TCP programs to the services of package service. Expose makes a TCP
// server a replica, and Connect makes a service reachable at a local port.
package forward

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/service/endpoint"
)

// An ExposeSpec describes a TCP server to publish as a replica of a service.
type ExposeSpec struct {
	Name    string `json:"name"`
	Backend string `json:"backend"`         // HOST:PORT
	Check   string `json:"check,omitempty"` // URL of a health check; if empty, Backend is dialed
}

// A ConnectSpec describes a local port that leads to a service.
type ConnectSpec struct {
	Name      string    `json:"name"`
	Listen    string    `json:"listen"`          // HOST:PORT
	Peers     []peer.ID `json:"peers,omitempty"` // if not empty, only these replicas are used
	Prefer    string    `json:"prefer,omitempty"`
	LocalOnly string    `json:"local_only,omitempty"`
}

// Validate returns an error if a field is invalid.
func (s ExposeSpec) Validate() error {
	_, err := endpoint.CanonicalName(s.Name)
	if port, ok := portOf(s.Backend); err == nil && (!ok || port == 0) {
		err = fmt.Errorf("backend %q: want host and port, such as 127.0.0.1:8080", s.Backend)
	}
	if u, bad := url.Parse(s.Check); err == nil && s.Check != "" && (bad != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		err = fmt.Errorf("check %q: want a URL such as http://127.0.0.1:8080/healthz", s.Check)
	}
	return err
}

// Validate returns an error if a field is invalid.
func (s ConnectSpec) Validate() error {
	if _, err := endpoint.CanonicalName(s.Name); err != nil {
		return err
	}
	if _, ok := portOf(s.Listen); !ok {
		return fmt.Errorf("address %q: want host and port, such as 127.0.0.1:9000", s.Listen)
	}
	if s.Prefer != "" && s.LocalOnly != "" {
		return errors.New("prefer and local-only exclude each other")
	}
	return nil
}

func portOf(address string) (port uint64, ok bool) {
	_, text, err := net.SplitHostPort(address)
	port, invalid := strconv.ParseUint(text, 10, 16)
	return port, err == nil && invalid == nil
}

// ParseExpose parses a value of the setting expose: "NAME=HOST:PORT [check=URL]".
func ParseExpose(text string) (s ExposeSpec, err error) {
	s.Name, s.Backend, err = parseSpec(text, func(key, value string) error {
		if key != "check" {
			return fmt.Errorf("unknown option %q: want check", key)
		}
		s.Check = value
		return nil
	})
	return s, specError(text, err, s.Validate())
}

// ParseConnect parses a value of the setting connect:
// "NAME=HOST:PORT [peer=ID]... [prefer=ZONE | local-only=ZONE]".
func ParseConnect(text string) (s ConnectSpec, err error) {
	s.Name, s.Listen, err = parseSpec(text, func(key, value string) error {
		switch key {
		case "peer":
			return s.Pin(value)
		case "prefer":
			s.Prefer = value
		case "local-only":
			s.LocalOnly = value
		default:
			return fmt.Errorf("unknown option %q: want peer, prefer or local-only", key)
		}
		return nil
	})
	return s, specError(text, err, s.Validate())
}

// Pin adds a peer ID in text form to s.Peers.
func (s *ConnectSpec) Pin(text string) error {
	id, err := peer.Decode(text)
	if err != nil {
		return fmt.Errorf("peer %q: want a peer ID, as printed by tapestry id or tapestry services", text)
	}
	s.Peers = append(s.Peers, id)
	return nil
}

// parseSpec splits "NAME=ADDRESS KEY=VALUE ...", and calls option for each KEY.
func parseSpec(text string, option func(key, value string) error) (name, address string, err error) {
	for i, field := range strings.Fields(text) {
		key, value, _ := strings.Cut(field, "=")
		switch {
		case value == "":
			return "", "", errors.New("want NAME=HOST:PORT, followed by options of the form KEY=VALUE")
		case i == 0:
			name, address = key, value
		default:
			if err := option(key, value); err != nil {
				return "", "", err
			}
		}
	}
	return name, address, nil
}

func specError(text string, syntax, invalid error) error {
	if err := cmp.Or(syntax, invalid); err != nil {
		return fmt.Errorf("%q: %w", text, err)
	}
	return nil
}

// badRequest marks an error as the caller's.
func badRequest(err error) error { return fmt.Errorf("%w: %w", tapestry.ErrOption, err) }
