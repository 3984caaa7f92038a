package wire

import (
	"errors"
	"fmt"
)

// Only servers of release 0.3.0 send catalogs.

// Limits on a CatalogUpdate (docs/protocol/catalogs.md).
const (
	MaxCatalogUpdate   = 1 << 20 // bytes
	MaxCatalogSegments = 128     // segments, and IDs of dropped segments
)

func (m *CatalogUpdate) check() error {
	if len(m.Dropped) > MaxCatalogSegments {
		return fmt.Errorf("%d dropped segments, at most %d allowed", len(m.Dropped), MaxCatalogSegments)
	}
	for _, s := range m.Segments {
		if err := errors.Join(checkRecord(s.Header), checkLen("list", len(s.List), maxListSize)); err != nil {
			return err
		}
	}
	return checkRecord(m.Server)
}

func (*CatalogReply) check() error { return nil }
