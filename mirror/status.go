package mirror

import "time"

// Status describes a mirror. Its counts of bytes begin at the mirror's start.
type Status struct {
	ServedBytes   int64 // sent to clients
	OriginBytes   int64 // received from origins
	PeerBytes     int64 // received from peers
	TunneledBytes int64 // carried between clients and origins, in neither of these counts
	CacheBytes    int64 // in the cache now
	MaxBytes      int64
	// MissingBytes is how far the free space of the cache's file system is below Config.MinFree.
	MissingBytes int64
	// UnsharedURLs means that clients have requested files by URL, which an open overlay does not
	// share.
	UnsharedURLs bool
	// Rejected lists the hosts whose errors, other than 401 and 404, the mirror has passed to a client
	// in the last ten minutes. A runtime then pulls without the mirror. Since is the latest such time.
	Rejected []OriginFailure
	// Unreachable lists the hosts whose latest request got no response.
	Unreachable []OriginFailure
}

// OriginFailure describes a host that the mirror cannot reach or use.
type OriginFailure struct {
	Host  string
	Error string
	Since time.Time
}

// Status returns the mirror's current status.
func (m *Mirror) Status() Status {
	s := Status{
		ServedBytes: m.meter.served.Load(), OriginBytes: m.meter.origin.Load(), PeerBytes: m.meter.zone.Load() + m.meter.elsewhere.Load(),
		TunneledBytes: m.tunnels.Bytes(), CacheBytes: m.cache.Bytes(), MaxBytes: m.cfg.MaxBytes, UnsharedURLs: m.unshared.Load(),
	}
	space := m.space()
	s.MissingBytes = max(space.Floor-space.Free, 0)
	s.Rejected = m.meter.recentRejections()
	for _, f := range m.gate.Origin.Failures() {
		s.Unreachable = append(s.Unreachable, OriginFailure(f))
	}
	return s
}
