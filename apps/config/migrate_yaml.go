package config

import (
	"fmt"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// This file reads the config files of release 0.1.0. See Config.FormerNetwork.

// former returns a value as earlier versions read it: decoded as a YAML number or boolean, then
// formatted as a string.
func former(n *yaml.Node) string {
	var v any
	if n.Decode(&v) != nil {
		return n.Value
	}
	switch v := v.(type) {
	case bool:
		if v {
			return "1"
		}
		return "0"
	case int, int64, uint64:
		return fmt.Sprint(v)
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return n.Value
}
