package demo

import (
	"fmt"
	"math"
	"time"
)

// A city is the location of one or more nodes.
type city struct {
	name     string
	zone     string
	lat, lon float64 // in degrees
}

// cities are assigned to the nodes round-robin. The first nodes serve the featured file and the
// next ones fetch it, so the list starts with cities on different continents.
var cities = []city{
	{"Frankfurt", "europe/frankfurt", 50.1, 8.7},
	{"New York", "america/new-york", 40.7, -74.0},
	{"Singapore", "asia/singapore", 1.4, 103.8},
	{"Lisbon", "europe/lisbon", 38.7, -9.1},
	{"Mexico City", "america/mexico-city", 19.4, -99.1},
	{"Hong Kong", "asia/hong-kong", 22.3, 114.2},
	{"Sydney", "oceania/sydney", -33.9, 151.2},
	{"São Paulo", "america/sao-paulo", -23.6, -46.6},
	{"Nairobi", "africa/nairobi", -1.3, 36.8},
	{"Tokyo", "asia/tokyo", 35.7, 139.7},
	{"San Francisco", "america/san-francisco", 37.8, -122.4},
	{"Mumbai", "asia/mumbai", 19.1, 72.9},
	{"Helsinki", "europe/helsinki", 60.2, 24.9},
	{"Cape Town", "africa/cape-town", -33.9, 18.4},
	{"Bogotá", "america/bogota", 4.7, -74.1},
	{"Istanbul", "europe/istanbul", 41.0, 29.0},
	{"Lagos", "africa/lagos", 6.5, 3.4},
	{"Vancouver", "america/vancouver", 49.3, -123.1},
	{"Dubai", "asia/dubai", 25.2, 55.3},
	{"Santiago", "america/santiago", -33.4, -70.7},
	{"Perth", "oceania/perth", -32.0, 115.9},
	{"Reykjavík", "europe/reykjavik", 64.1, -21.9},
	{"Almaty", "asia/almaty", 43.2, 76.9},
	{"Auckland", "oceania/auckland", -36.8, 174.8},
}

func cityOf(node int) city { return cities[node%len(cities)] }

// nameOf returns the name of a node: "Lisbon" for the first one there, "Lisbon 2" for the second.
func nameOf(node int) string {
	if node < len(cities) {
		return cityOf(node).name
	}
	return fmt.Sprintf("%s %d", cityOf(node).name, node/len(cities)+1)
}

// The latency model: light in a fiber that is longer than the great circle, plus access links.
const (
	earthRadius = 6371 // km
	fiberSpeed  = 200  // km per millisecond
	fiberDetour = 1.4  // length of the fiber divided by the distance
	accessDelay = time.Millisecond
)

// delay returns the one-way delay between two cities.
func delay(a, b city) time.Duration {
	const radians = math.Pi / 180
	sinA, cosA := math.Sincos(a.lat * radians)
	sinB, cosB := math.Sincos(b.lat * radians)
	km := earthRadius * math.Acos(min(1, sinA*sinB+cosA*cosB*math.Cos((a.lon-b.lon)*radians)))
	return accessDelay + time.Duration(km*fiberDetour/fiberSpeed*float64(time.Millisecond))
}
