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
		"a long key":            {`{"` + strings.Repeat("k", MaxPath+1) + `":1}`, new(struct{}), ErrTooDense},
		"punctuation in a text": {`["\"` + strings.Repeat(`,{[`, 5000) + `"]`, new([]large), nil},
	} {
		if err := Check([]byte(test.data), test.target, 100_000); !errors.Is(err, test.want) {
			t.Errorf("Check with %s = %v, want %v", name, err, test.want)
		}
	}
}

func TestPathAddsUpOnlyTheKeysThatLeadToAValue(t *testing.T) {
	for text, want := range map[string]int{
		`["a long value"]`:                     0,
		`{"ab":"a long value","cde":1}`:        3,
		`{"ab":[{"c":1},"value",{"def":{}}]}`:  5,
		`{"a":{"bc":{}},"d":[{},"a value"]}`:   3,
		`{"a\"b":{"c":mistake`:                 5,
		`{"a":{"a key without its end`:         1,
		`{"ab":{"cd" a mistake after the key}`: 4,
	} {
		if got := Measure([]byte(text)).Path; got != want {
			t.Errorf("the path of %s has %d bytes, want %d", text, got, want)
		}
	}
}

// FuzzCount checks that valid JSON never has more array elements than Measure says.
func FuzzCount(f *testing.F) {
	f.Add([]byte(`{"a":[1,[2,"],"],{"b":"\\"}],"c":{}}`))

	f.Fuzz(func(t *testing.T, data []byte) {
		elements := Measure(data).Elements

		var value any
		if json.Unmarshal(data, &value) == nil && elements < elementsIn(value) {
			t.Errorf("Measure(%q) = %d elements, want at least %d", data, elements, elementsIn(value))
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
