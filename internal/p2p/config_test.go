package p2p

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestConfigDefaults(t *testing.T) {
	without := []string{"Network", "Node", "Zone", "WeightOffset", "Generation", "Seeds", "Store", "Seed", "Allow", "Admission", "Secret", "Roster", "BulkConns", "Founding", "RoutedOnly", "NAT", "Tamper", "Observe", "MayPublish", "Mode", "Guests"}
	c := reflect.ValueOf(Config{}.withDefaults())
	for i := range c.NumField() {
		name := c.Type().Field(i).Name
		if c.Field(i).IsZero() != slices.Contains(without, name) {
			t.Errorf("%s: default %v", name, c.Field(i))
		}
	}
}

func TestConfigValidate(t *testing.T) {
	negative := reflect.TypeFor[Config]()
	for i := range negative.NumField() {
		c := Config{Network: "n"}
		f := reflect.ValueOf(&c).Elem().Field(i)
		if f.Kind() != reflect.Int && f.Kind() != reflect.Int64 {
			continue
		}
		f.SetInt(-1)
		name := negative.Field(i).Name
		if err := c.Validate(); err == nil || !strings.HasPrefix(err.Error(), "p2p: "+name+" is ") {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, c := range []Config{
		{}, {Network: "a/b"}, {Network: strings.Repeat("n", wire.MaxNetwork+1)},
		{Network: "n", Zone: strings.Repeat("z", wire.MaxZone+1)}, {Network: "n", Mailbox: 10, Credit: 11}, {Network: "n", Mailbox: 10},
	} {
		if c.Validate() == nil {
			t.Errorf("%+v passed", c)
		}
	}
	if err := (Config{Network: "n"}).Validate(); err != nil {
		t.Error(err)
	}
}
