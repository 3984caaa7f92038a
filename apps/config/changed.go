package config

import "reflect"

// Changed lists the settings in which a and b differ.
func Changed(a, b Config) (keys []string) {
	for _, key := range Keys() {
		if !reflect.DeepEqual(table.Value(&a, key).Interface(), table.Value(&b, key).Interface()) {
			keys = append(keys, key)
		}
	}
	return keys
}
