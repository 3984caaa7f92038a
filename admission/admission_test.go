package admission_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func identity(t *testing.T, i int) (crypto.PrivKey, peer.ID) {
	t.Helper()
	key := p2ptest.Key(1, i)
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return key, id
}

func TestRulesCheck(t *testing.T) {
	key, operator := identity(t, 0)
	_, node := identity(t, 1)
	now := time.Unix(1_800_000_000, 0)
	text, err := admission.Certificate{Network: "main", Peer: node, Until: now.Add(time.Hour), Serial: 7}.Sign(key)
	if err != nil || strings.ContainsAny(text, " \n") {
		t.Fatalf("%q, %v", text, err)
	}
	c, err := admission.Parse(text + "\n")
	if err != nil || c.Serial != 7 || c.Operator != operator || !c.Until.Equal(now.Add(time.Hour)) {
		t.Fatalf("%+v, %v", c, err)
	}
	rules := admission.Rules{Network: "main", Operators: []peer.ID{operator}}
	other := rules
	other.Network = "other"
	untrusted := rules
	untrusted.Operators = []peer.ID{node}
	revoked := rules
	revoked.Revoked = func(c admission.Certificate) bool { return c.Serial == 7 }
	for name, x := range map[string]struct {
		rules admission.Rules
		node  peer.ID
		now   time.Time
		want  error
	}{
		"valid":            {rules, node, now, nil},
		"another node":     {rules, operator, now, admission.ErrForeign},
		"another network":  {other, node, now, admission.ErrForeign},
		"another operator": {untrusted, node, now, admission.ErrForeign},
		"expired":          {rules, node, now.Add(time.Hour), admission.ErrExpired},
		"revoked":          {revoked, node, now, admission.ErrRevoked},
	} {
		if err := x.rules.Check(c, x.node, x.now); !errors.Is(err, x.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestParseRejectsModifiedCertificate(t *testing.T) {
	key, node := identity(t, 0)
	text, err := admission.Certificate{Network: "main", Peer: node, Until: time.Now()}.Sign(key)
	if err != nil {
		t.Fatal(err)
	}
	for i := range text {
		changed := []byte(text)
		changed[i]++
		if c, err := admission.Parse(string(changed)); err == nil && i < len(text)-1 { // the last character has unused bits
			t.Errorf("character %d: %+v", i, c)
		}
	}
	for _, text := range []string{"", "?", text[:len(text)/2], "AAAA"} {
		if _, err := admission.Parse(text); err == nil {
			t.Errorf("Parse accepted %q", text)
		}
	}
}

func TestSignRejectsIncompleteCertificate(t *testing.T) {
	key, node := identity(t, 0)
	for _, c := range []admission.Certificate{
		{Peer: node, Until: time.Now()}, {Network: "main", Until: time.Now()}, {Network: "main", Peer: node},
	} {
		if _, err := c.Sign(key); err == nil {
			t.Errorf("Sign accepted %+v", c)
		}
	}
}
