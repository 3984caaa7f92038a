package config_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func TestMirrorFloor(t *testing.T) {
	for text, want := range map[string]mirror.Floor{
		"auto": {Percent: 20, Bytes: 10 << 30}, "0": {}, "0%": {}, "12.5 %": {Percent: 12.5}, "100%": {Percent: 100},
		"101": {Bytes: 101}, "5Gi": {Bytes: 5 << 30},
	} {
		if got, err := (config.Config{MirrorMinFree: text}).MirrorFloor(); got != want || err != nil {
			t.Errorf("%s: got %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"1", "100", "0.2", "-1", "-1%", "101%", "NaN%", "lots"} {
		if _, err := config.Load(sources(t, "mirror_min_free: "+text)); err == nil {
			t.Errorf("%s was accepted", text)
		}
	}
}
