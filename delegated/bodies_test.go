package delegated_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"golang.org/x/text/encoding/unicode"
)

// The service accepts the variations that occur in practice, such as the byte-order marks that
// Windows programs write and quotes around pasted values.
func TestRequestFormatVariants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{Token: "secret"})
		guid, content := tapestry.GUIDFromBytes([]byte("thing")), cidOf(t, "content")
		plain := fmt.Sprintf("{\"objects\": [%q, \"/ipfs/%s\"]}\n", guid, content)
		utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(plain, "\n", "\r\n"))
		if err != nil {
			t.Fatal(err)
		}
		for name, q := range map[string][2]string{
			"plain": {plain, "Bearer secret"}, "BOM": {"\uFEFF" + plain, "Bearer secret"}, "UTF-16": {utf16, "Bearer secret"},
			"lower case": {plain, "bearer secret"}, "quotes": {plain, `Bearer "secret"`}, "spaces": {plain, "Bearer  secret "},
			"token with BOM": {plain, "Bearer \uFEFFsecret"},
		} {
			if r := s.request(http.MethodPost, "/tapestry/v1/objects", q[0], "Authorization: "+q[1]); r.status != http.StatusOK || !strings.Contains(r.body, `"done":2`) {
				t.Errorf("%s: %d %s", name, r.status, r.body)
			}
		}
		for name, body := range map[string]string{"a second line": plain + plain, "more": plain + "x",
			"duplicate key": strings.Replace(plain, "{", `{"objects": ["`+guid.String()+`"], `, 1)} {
			r := s.request(http.MethodPost, "/tapestry/v1/objects", body, "Authorization: Bearer secret")
			if r.status != http.StatusBadRequest {
				t.Errorf("%s: %d %s", name, r.status, r.body)
			}
		}
		for _, form := range []string{"0x" + guid.String(), "%22" + guid.String() + "%22", strings.ToUpper(guid.String())} {
			if r := s.get("/tapestry/v1/objects/" + form); r.status != http.StatusOK {
				t.Errorf("%s: %d %s", form, r.status, r.body)
			}
		}
	})
}

// Requests whose bodies never end may occupy only half of the request slots, so other requests are
// still served.
func TestSlowBodiesDoNotStarveOtherRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{Token: "secret", Requests: 4})
		answers := make(chan int)
		for range 4 {
			body, end := io.Pipe()
			defer end.Close()
			q, err := http.NewRequestWithContext(t.Context(), http.MethodPost, base+"/tapestry/v1/objects", body)
			if err != nil {
				t.Fatal(err)
			}
			q.Header.Set("Authorization", "Bearer secret")
			go func() {
				status := 0
				if r, err := s.Do(q); err == nil {
					status = r.StatusCode
					r.Body.Close()
				}
				answers <- status
			}()
		}
		synctest.Wait()
		if r := s.get("/tapestry/v1/node"); r.status != http.StatusOK {
			t.Errorf("%d %s", r.status, r.body)
		}
		refused := 0
		for range 4 {
			if <-answers == http.StatusServiceUnavailable {
				refused++
			}
		}
		if refused != 2 {
			t.Errorf("%d of four bodies were refused, want two", refused)
		}
	})
}

func TestAnonymousClientsCannotTakeSlotsOfTokenHolders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1, tapestry.WithGuests(10), tapestry.WithDatastore(nodetest.NewDisk()))[0], delegated.Config{Token: "secret", Requests: 4})
		for range 4 {
			for _, target := range []string{"POST /tapestry/v1/objects", "PUT /routing/v1/providers"} {
				c, err := s.listener.dial(t.Context(), "", "")
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: test\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n", target)
			}
		}
		synctest.Wait()
		body := fmt.Sprintf(`{"objects": [%q]}`, tapestry.GUIDFromBytes([]byte("thing")))
		if r := s.request(http.MethodPost, "/tapestry/v1/objects", body, "Authorization: Bearer secret"); r.status != http.StatusOK {
			t.Errorf("%d %s", r.status, r.body)
		}
	})
}
