package pattern

import (
	"slices"
	"strings"

	"github.com/vmihailenco/msgpack/v5"
)

// The replicated state and its commands store a TagList as an array with one string for each selector. Only this file
// knows how a group is packed into such a string: it has one term on each line, followed by packedSuffix.
//
// The suffix makes the string a malformed glob, which no version without exclusions can have stored. The empty line
// makes packed groups sort as their terms do.
const packedSuffix = "\n\n["

// EncodeMsgpack implements msgpack.CustomEncoder.
func (l TagList) EncodeMsgpack(encoder *msgpack.Encoder) error { return encoder.Encode(l.stored()) }

// DecodeMsgpack implements msgpack.CustomDecoder.
func (l *TagList) DecodeMsgpack(decoder *msgpack.Decoder) error {
	var stored []string
	if err := decoder.Decode(&stored); err != nil {
		return err
	}

	*l = DecodeTagList(stored)
	return nil
}

// DecodeTagList returns the list that the state stores as the given strings. Use NewTagList for input from users.
func DecodeTagList(stored []string) TagList {
	if stored == nil {
		return nil
	}

	list := make(TagList, len(stored))
	for i, text := range stored {
		if lines, isPacked := strings.CutSuffix(text, packedSuffix); isPacked {
			list[i] = newGroup(strings.Split(lines, "\n"))
		} else {
			list[i] = TagSelector{glob: text}
		}
	}
	return list
}

// stored is the inverse of DecodeTagList. A nil list and an empty one have different encodings, so it keeps them apart.
func (l TagList) stored() []string {
	if l == nil {
		return nil
	}

	stored := make([]string, len(l))
	for i, selector := range l {
		stored[i] = selector.stored()
	}
	return stored
}

func (s TagSelector) stored() string {
	// A glob that imitates a packed group is packed too, so that it stays invalid.
	if s.isGroup() || strings.HasSuffix(s.glob, packedSuffix) {
		return strings.Join(s.terms(), "\n") + packedSuffix
	}
	return s.glob
}

// Compare orders two lists as the state does, which is by their stored forms.
func (l TagList) Compare(other TagList) int { return slices.CompareFunc(l, other, compareSelectors) }

// Sorted returns a copy of the list in the state's order, without repeated selectors.
func (l TagList) Sorted() TagList {
	sorted := slices.SortedFunc(slices.Values(l), compareSelectors)
	return slices.CompactFunc(sorted, TagSelector.Equal)
}

func compareSelectors(a, b TagSelector) int { return strings.Compare(a.stored(), b.stored()) }
