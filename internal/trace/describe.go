package trace

import (
	"fmt"
	"reflect"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	maxElements = 8  // printed of a list
	maxBytes    = 12 // printed of a byte string
)

// describe formats the type and the fields of v, after a summary if it is a message.
func describe(v any) string {
	value := reflect.Indirect(reflect.ValueOf(v))
	if m, ok := v.(wire.Message); ok {
		return wire.Describe(m) + " " + format(value) + describeBody(m)
	}
	if value.Kind() == reflect.Struct {
		return value.Type().Name() + " " + format(value)
	}
	return fmt.Sprint(v)
}

// describeBody formats the body of a lookup, a publish or an application message.
func describeBody(m wire.Message) string {
	r, _ := m.(*wire.Routed)
	bodies := map[wire.BodyKind]map[bool]proto.Message{ // by Routed.Reply
		wire.BodyKind_BODY_LOCATE:  {false: new(wire.Locate), true: new(wire.LocateReply)},
		wire.BodyKind_BODY_PUBLISH: {false: new(wire.Publish), true: new(wire.PublishReply)},
		wire.BodyKind_BODY_MESSAGE: {false: new(wire.AppMessage), true: new(wire.AppReply)},
	}
	if body := bodies[r.GetBodyKind()][r.GetReply()]; body != nil {
		return " " + decode(r.Body, body)
	}
	return ""
}

func decode(packed []byte, into proto.Message) string {
	if proto.Unmarshal(packed, into) != nil {
		return "{invalid}"
	}
	return format(reflect.ValueOf(into))
}

// format uses reflection, so that new messages and fields need no code here. It shortens IDs and
// lists, and omits coordinates and empty or unexported fields.
func format(v reflect.Value) string {
	switch x := v.Interface().(type) {
	case idspace.ID:
		return x.Short()
	case []byte:
		if len(x) > 0 && len(x)%idspace.Size == 0 {
			return format(reflect.ValueOf(wire.IDs(x)))
		}
		return fmt.Sprintf("%.*x", maxBytes, x)
	case *wire.SignedRecord:
		if r, err := x.Node(); err == nil {
			return fmt.Sprintf("%s/%d.%d", r.ID().Short(), r.Generation, r.Version)
		}
		if wire.RecordKind(x.GetPayloadType()) == wire.BatchKind {
			return decode(x.Payload, new(wire.BatchRecord))
		}
	}
	var parts []string
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			return format(v.Elem())
		}
	case reflect.Slice:
		for i := range min(v.Len(), maxElements) {
			parts = append(parts, format(v.Index(i)))
		}
		if v.Len() > maxElements {
			parts = append(parts, fmt.Sprint("+", v.Len()-maxElements))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case reflect.Struct:
		for f, value := range v.Fields() {
			isEmpty := value.IsZero() || (value.Kind() == reflect.Slice && value.Len() == 0)
			if f.IsExported() && !isEmpty && !strings.HasPrefix(f.Name, "Coord") {
				parts = append(parts, f.Name+"="+format(value))
			}
		}
		return "{" + strings.Join(parts, " ") + "}"
	case reflect.Interface, reflect.Func: // It may refer to the state of another goroutine.
		return "set"
	case reflect.String:
		return fmt.Sprintf("%q", v.String())
	}
	return fmt.Sprint(v)
}
