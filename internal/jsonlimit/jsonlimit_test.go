package jsonlimit

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestCheckWeighsElementsByTheirType(t *testing.T) {
	type large struct{ Values [100]string }
	type nested struct{ Inner *struct{ Rules []large } }

	list := func(element string, n int) string { return "[" + strings.Repeat(element+",", n) + element + "]" }
	var members []string
	for i := range 5000 {
		members = append(members, fmt.Sprintf(`"%d":""`, i))
	}

	for name, test := range map[string]struct {
		data   string
		target any
		want   error
	}{
		"small elements":        {list(`""`, 1000), new([]string), nil},
		"large elements":        {list(`{}`, 1000), new([]large), ErrTooDense},
		"the wrong JSON type":   {list(`0`, 1000), new([]large), ErrTooDense},
		"pointers":              {list(`{}`, 1000), new([]*large), ErrTooDense},
		"a nested list":         {`{"Inner":{"Rules":` + list(`{}`, 1000) + `}}`, new(nested), ErrTooDense},
		"a map":                 {"{" + strings.Join(members, ",") + "}", new(map[string]string), ErrTooDense},
		"any":                   {list(`{}`, 5000), new(any), ErrTooDense},
		"punctuation in a text": {`["\"` + strings.Repeat(`,{[`, 5000) + `"]`, new([]large), nil},
	} {
		if err := Check([]byte(test.data), test.target, 100_000); !errors.Is(err, test.want) {
			t.Errorf("Check with %s = %v, want %v", name, err, test.want)
		}
	}
}

// FuzzCount checks that valid JSON never has more array elements than Count says.
func FuzzCount(f *testing.F) {
	f.Add([]byte(`{"a":[1,[2,"],"],{"b":"\\"}],"c":{}}`))

	f.Fuzz(func(t *testing.T, data []byte) {
		elements, _ := Count(data)

		var value any
		if json.Unmarshal(data, &value) == nil && elements < elementsIn(value) {
			t.Errorf("Count(%q) = %d elements, want at least %d", data, elements, elementsIn(value))
		}
	})
}

func elementsIn(value any) (count int) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			count += 1 + elementsIn(element)
		}
	case map[string]any:
		for _, member := range value {
			count += elementsIn(member)
		}
	}
	return count
}
