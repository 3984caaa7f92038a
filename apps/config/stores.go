package config

import (
	"errors"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// storesKey is the key of the content stores, which only the config file can set.
const storesKey = "stores"

// readStores parses the value of storesKey in a config file.
func readStores(file string, mapping *yaml.Node) (map[string]stores.Spec, error) {
	if isOmitted(mapping) {
		return nil, nil
	}
	if mapping.Kind != yaml.MappingNode || len(mapping.Content) > 2*wire.MaxStores {
		return nil, fmt.Errorf("%s:%d: %s: want up to %d stores by name, such as blobs: {url: \"http://HOST:8000/%s\"}",
			file, mapping.Line, storesKey, wire.MaxStores, stores.Placeholder)
	}
	all := map[string]stores.Spec{}
	for pair := range slices.Chunk(mapping.Content, 2) {
		name := pair[0].Value
		spec, err := readStore(name, pair[1])
		if _, duplicate := all[name]; duplicate {
			err = errors.New("duplicate name")
		}
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %s: %s: %w", file, pair[0].Line, storesKey, name, err)
		}
		all[name] = spec
	}
	return all, nil
}

func readStore(name string, mapping *yaml.Node) (spec stores.Spec, _ error) {
	fields := map[string]*string{"url": &spec.URL, "check": &spec.Check, "app": &spec.App}
	err := readFields(mapping, "url: http://HOST:8000", func(key, value string) error {
		if fields[key] == nil {
			return errors.New("unknown key (known: url, check, app)")
		}
		*fields[key] = value
		return nil
	})
	switch {
	case err != nil:
		return spec, err
	case spec.App == string(content.App):
		return spec, fmt.Errorf("app: %s is reserved for the files that the daemon serves", spec.App)
	}
	return spec, spec.Validate(name)
}
