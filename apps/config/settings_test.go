package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/apps/kubo"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// The compiler does not check tags.
func TestRowsAreWellFormed(t *testing.T) {
	traits := []setting.Trait{
		setting.Size, setting.Path, setting.Beside, setting.Input, setting.Reloads, setting.Access, setting.Serves,
	}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		for word := range strings.FieldsSeq(f.Tag.Get("is")) {
			if !slices.Contains(traits, setting.Trait(word)) {
				t.Errorf("%s: unknown trait %q", f.Name, word)
			}
		}
	}
	for _, s := range table {
		if strings.HasSuffix(s.Key, "_file") && !(s.Is(setting.Path) && s.Is(setting.Input)) {
			t.Errorf("%s is no input file", s.Key)
		}
	}
}

func TestDefaultsAreThoseOfThePackages(t *testing.T) {
	c, err := Load(Sources{Home: t.TempDir()})
	got := []any{c.MirrorMaxBytes, c.MirrorHub, c.MirrorRemember, c.HTTPRequests, c.IPFSPublish, err}
	want := []any{int64(mirror.DefaultMaxBytes), mirror.DefaultHub, mirror.DefaultRemember, delegated.DefaultRequests, kubo.Strategies[0], nil}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
