package topology

// unconnected is the delay between routers without a path. It exceeds any real delay, and twice its
// value still fits in an int32.
const unconnected = 1 << 29

// graph holds the delays between a few routers in µs.
type graph [][]int32

func newGraph(routers int) graph {
	g := make(graph, routers)
	for i := range g {
		g[i] = make([]int32, routers)
		for j := range g[i] {
			if i != j {
				g[i][j] = unconnected
			}
		}
	}
	return g
}

// connect adds an edge between two routers. Of two parallel edges, the shorter is kept.
func (g graph) connect(a, b int, us int32) {
	if a != b && us < g[a][b] {
		g[a][b], g[b][a] = us, us
	}
}

// shorten replaces every delay by that of the shortest path (Floyd and Warshall).
func (g graph) shorten() {
	for via := range g {
		for a := range g {
			for b := range g {
				g[a][b] = min(g[a][b], g[a][via]+g[via][b])
			}
		}
	}
}
