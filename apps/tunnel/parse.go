package tunnel

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// ParseExpose parses a value of the setting expose: "NAME=[HOST:]PORT [KEY=VALUE]...". A value may
// be quoted, and a backslash escapes a space in it.
func ParseExpose(text string) (s ExposeSpec, err error) {
	s.Name, s.Backend, err = parseSpec(text, s.Set)
	return s, specError(text, err, s.Validate())
}

// ParseConnect parses a value of the setting connect, which has the same form as one of expose.
func ParseConnect(text string) (s ConnectSpec, err error) {
	s.Name, s.Listen, err = parseSpec(text, s.Set)
	return s, specError(text, err, s.Validate())
}

// ParseProxy parses the settings proxy, "[HOST:]PORT", and proxy_names. Each name may be followed
// by options of connect. If the only name is EmptyList, the proxy reaches no service.
func ParseProxy(listen string, names []string) (ProxySpec, error) {
	p := ProxySpec{Listen: ExpandAddress(listen), OnlyNames: slices.Contains(names, EmptyList)}
	names = without(slices.Clone(names), EmptyList)
	if strings.HasPrefix(listen, ":") { // Other interfaces have to be named.
		p.Listen = "127.0.0.1" + listen
	}
	if _, ok := portOf(p.Listen); !ok && (listen != "" || len(names) > 0) {
		return p, fmt.Errorf("proxy: %q: want a port, or host and port, such as 127.0.0.1:1080", listen)
	}
	for _, text := range names {
		var s ConnectSpec
		name, err := parseOptions(text, s.Set)
		s.Name = strings.ToLower(name)
		if slices.ContainsFunc(p.Names, func(other ConnectSpec) bool { return other.Name == s.Name }) {
			err = errors.New("the name is listed twice")
		}
		if err := specError(text, err, s.validateTarget()); err != nil {
			return p, fmt.Errorf("proxy_names: %w", err)
		}
		p.Names = append(p.Names, s)
	}
	return p, nil
}

// ExpandAddress turns a port number into that port on 127.0.0.1. It leaves other text unchanged.
func ExpandAddress(text string) string {
	if _, err := strconv.ParseUint(text, 10, 16); err == nil {
		return "127.0.0.1:" + text
	}
	return text
}

// Set sets the option that has the same name as a flag of tapestry expose.
func (s *ExposeSpec) Set(key, value string) (err error) {
	switch key {
	case "allow":
		return s.addCaller(value)
	case "check":
		s.Check = value
	case "check-ca":
		s.CheckCA = value
	case "check-interval":
		s.CheckInterval, err = parseDuration(key, value)
	case "check-timeout":
		s.CheckTimeout, err = parseDuration(key, value)
	case "grace":
		s.Grace, err = parseDuration(key, value)
	case "proxy-protocol":
		on, err := input.Bool(value)
		if err != nil && value != "v2" {
			return fmt.Errorf("proxy-protocol %q: want true, which selects version 2, or false", value)
		}
		s.ProxyProtocol = on || value == "v2"
	default:
		return fmt.Errorf("unknown option %q: want allow, check, check-ca, check-interval, check-timeout, grace or proxy-protocol", key)
	}
	return err
}

func (s *ExposeSpec) addCaller(id string) error {
	switch {
	case id == "":
		return errors.New("allow is empty: want a peer ID or node ID, or '[]' to allow no caller")
	case s.Allow == "" || s.Allow == EmptyList:
		s.Allow = id
	case id != EmptyList:
		s.Allow += "," + id
	}
	return nil
}

// Set sets the option that has the same name as a flag of tapestry connect.
func (s *ConnectSpec) Set(key, value string) (err error) {
	switch key {
	case "affinity":
		s.Affinity = value
	case "grace":
		s.Grace, err = parseDuration(key, value)
	case "local-only":
		s.LocalOnly = value
	case "peer":
		if value != EmptyList {
			return s.Pin(value)
		}
		s.OnlyPeers = true
	case "prefer":
		s.Prefer = value
	default:
		return fmt.Errorf("unknown option %q: want affinity, grace, local-only, peer or prefer", key)
	}
	return err
}

// Pin adds a peer ID or a node ID in text form to s.Peers or s.Nodes.
func (s *ConnectSpec) Pin(text string) error {
	if id, err := tapestry.ParseID(text); err == nil {
		s.Nodes = append(s.Nodes, id)
		return nil
	}
	id, err := peer.Decode(text)
	if err != nil {
		return fmt.Errorf("peer %q: want a peer ID or node ID, as printed by tapestry id or tapestry services: %w", text, input.IdentityError(text, err))
	}
	s.Peers = append(s.Peers, id)
	return nil
}

func parseDuration(key, value string) (time.Duration, error) {
	d, err := input.Duration(value)
	if err != nil || d < time.Millisecond {
		return 0, fmt.Errorf("%s %q: want a duration of at least 1ms, such as 30s", key, value)
	}
	return d, nil
}

// parseIdentity parses a node ID or a peer ID.
func parseIdentity(text string) (tapestry.ID, bool) {
	if id, err := tapestry.ParseID(text); err == nil {
		return id, true
	}
	if input.CheckPeerID(text) != nil {
		return tapestry.ID{}, false
	}
	p, err := peer.Decode(text)
	return tapestry.NodeIDFromPeer(p), err == nil
}

// parseSpec splits "NAME=ADDRESS KEY=VALUE ...", and calls set for each KEY.
func parseSpec(text string, set func(key, value string) error) (name, address string, err error) {
	first, err := parseOptions(text, set)
	name, address, _ = strings.Cut(first, "=")
	if address == "" {
		return "", "", errors.New("want NAME=HOST:PORT, followed by options of the form KEY=VALUE")
	}
	return input.Unquote(name), ExpandAddress(input.Unquote(address)), err
}

// fieldPattern matches a word, which may contain escaped spaces and a quoted value.
var fieldPattern = regexp.MustCompile(`[\w.-]+=("[^"]*"|'[^']*'|“[^”]*”|„[^“]*“|‘[^’]*’)[^\s\pZ]*|(\\ |[^\s\pZ])+`)

// strayQuote matches a value whose quotes do not enclose it, or enclose a further option.
var strayQuote = regexp.MustCompile(`^["'“„‘]|^[^"“]*["”]$|[^\\]\s[\w-]+=`)

// parseOptions returns the first word of text, and calls set for each KEY=VALUE that follows.
func parseOptions(text string, set func(key, value string) error) (first string, err error) {
	for i, field := range fieldPattern.FindAllString(text, -1) {
		key, value, hasValue := strings.Cut(field, "=")
		key = strings.ReplaceAll(key, "_", "-")
		value = input.Unquote(value)
		switch {
		case i == 0:
			first = field
		case field[0] == '#':
			err = errors.New("a comment is part of the entry: move it to a line of its own")
		case strayQuote.MatchString(value):
			err = fmt.Errorf(`option %q has a misplaced quote: want KEY=VALUE or KEY="VALUE"`, key)
		case key == "proxy-protocol" && !hasValue:
			err = set(key, "true")
		case value == "" && hasValue && (key == "allow" || key == "peer"):
			err = set(key, EmptyList)
		case value == "":
			err = fmt.Errorf("option %q has no value: want KEY=VALUE", key)
		default:
			err = set(key, strings.ReplaceAll(value, `\ `, " "))
		}
		if err != nil {
			break
		}
	}
	return first, err
}

func specError(text string, syntax, invalid error) error {
	if err := cmp.Or(syntax, invalid); err != nil {
		return fmt.Errorf("%q: %w", text, err)
	}
	return nil
}
