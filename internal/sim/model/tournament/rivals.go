package tournament

import (
	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/central"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/chord"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/flood"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/kademlia"
)

// This file lists the models of other protocols.

// Rivals returns every model with its default parameters.
func Rivals() []model.Protocol {
	return []model.Protocol{
		kademlia.Protocol(kademlia.Config{}), chord.Protocol(chord.Config{}), central.Protocol(), flood.Protocol(flood.Config{}),
	}
}

// RivalNamed finds a model by name.
func RivalNamed(name string) (p model.Protocol, ok bool) {
	for _, p := range Rivals() {
		if p.Name == name {
			return p, true
		}
	}
	return p, false
}
