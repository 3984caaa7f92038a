package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/gorillamux"
)

// typeNDJSON is the media type of streams. Their schema describes one line.
const typeNDJSON = "application/x-ndjson"

const pathsPrefix = "/tapestry/v1/paths/"

// An exchange is a recorded request and its response.
type exchange struct {
	Method, URL string
	Status      int
	Header      http.Header
	Body        []byte
}

type checker struct {
	doc       *openapi3.T
	router    routers.Router
	exercised map[string]bool // by method and path
}

func newChecker(file string) (*checker, error) {
	openapi3filter.RegisterBodyDecoder(typeNDJSON, openapi3filter.JSONBodyDecoder)
	doc, err := openapi3.NewLoader().LoadFromFile(file)
	if err != nil {
		return nil, err
	}
	if err := doc.Validate(context.Background()); err != nil {
		return nil, err
	}
	doc.Servers = nil // Tests use any address.
	router, err := gorillamux.NewRouter(doc)
	return &checker{doc, router, map[string]bool{}}, err
}

func (c *checker) check(e exchange) error {
	r, err := http.NewRequest(e.Method, e.URL, nil)
	if err != nil {
		return err
	}
	if r.Method == http.MethodHead {
		r.Method = http.MethodGet
	}
	if strings.HasPrefix(r.URL.Path, pathsPrefix) { // OpenAPI has no parameter with slashes.
		r.URL.Path, r.URL.RawPath = pathsPrefix+"app/path", ""
	}
	route, _, err := c.router.FindRoute(r)
	if err != nil && e.rejectsRoute() {
		return nil
	}
	if err != nil {
		return errors.New("undocumented route")
	}
	response := route.Operation.Responses.Status(e.Status)
	if response == nil {
		return errors.New("undocumented status")
	}
	media := response.Value.Content.Get(e.Header.Get("Content-Type"))
	if media == nil && (len(e.Body) > 0 || len(response.Value.Content) > 0) {
		return fmt.Errorf("undocumented media type %q", e.Header.Get("Content-Type"))
	}
	if media != nil {
		forbidUnknownFields(media.Schema)
	}
	if e.Status < 400 && e.Method != http.MethodHead {
		c.exercised[route.Method+" "+route.Path] = true
	}
	documents, err := e.documents()
	for _, body := range documents {
		err = errors.Join(err, openapi3filter.ValidateResponse(r.Context(), &openapi3filter.ResponseValidationInput{
			RequestValidationInput: &openapi3filter.RequestValidationInput{Request: r, Route: route},
			Status:                 e.Status, Header: e.Header, Body: io.NopCloser(bytes.NewReader(body)),
		}))
	}
	return err
}

// forbidUnknownFields closes all objects in a schema. The description leaves them open, because
// clients must accept the fields that later releases add.
func forbidUnknownFields(ref *openapi3.SchemaRef) {
	if ref == nil {
		return
	}
	if ref.Value.Type.Is(openapi3.TypeObject) {
		ref.Value.WithoutAdditionalProperties()
	}
	forbidUnknownFields(ref.Value.Items)
	for _, field := range ref.Value.Properties {
		forbidUnknownFields(field)
	}
}

// rejectsRoute reports whether the server does not know the path or method either.
func (e exchange) rejectsRoute() bool {
	switch e.Status {
	case http.StatusBadRequest:
		return strings.Contains(string(e.Body), "is not a path of") || strings.Contains(string(e.Body), "is not a route of")
	case http.StatusNotFound:
		return string(e.Body) == "404 page not found\n"
	}
	return e.Status == http.StatusMethodNotAllowed || e.Status == http.StatusNotImplemented
}

// documents returns the parts of the body that must each match the schema.
func (e exchange) documents() ([][]byte, error) {
	if e.Method == http.MethodHead {
		return nil, nil
	}
	if e.Header.Get("Content-Encoding") == "gzip" {
		r, err := gzip.NewReader(bytes.NewReader(e.Body))
		if err == nil {
			e.Body, err = io.ReadAll(r)
		}
		if err != nil {
			return nil, err
		}
	}
	if e.Header.Get("Content-Type") == typeNDJSON {
		return slices.Collect(bytes.Lines(e.Body)), nil
	}
	return [][]byte{e.Body}, nil
}

func (c *checker) checkCoverage() (err error) {
	for _, path := range c.doc.Paths.InMatchingOrder() {
		for method := range c.doc.Paths.Value(path).Operations() {
			if !c.exercised[method+" "+path] {
				err = errors.Join(err, fmt.Errorf("%s %s: no test has received a successful response", method, path))
			}
		}
	}
	return err
}
