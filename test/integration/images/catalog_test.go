package images_test

import (
	"context"
	"testing"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/cosign"
)

func tagNames(tags []fsm.TagInfo) []oci.Tag {
	var names []oci.Tag
	for _, tag := range tags {
		names = append(names, tag.Tag)
	}
	return names
}

func TestCatalogSortsFiltersAndFindsTags(t *testing.T) {
	withRegistry(t, func(_ context.Context, r registry) {
		catalog := r.all.Catalog
		r.push("1.9")
		r.push("1.10")
		signed := r.push("SHAKY")
		signature := r.PushArtifact("app", cosign.NewKey().SignWithTag(signed))
		r.expectEqual(catalog.Subject(r.viewer, "app", signature, inspect.Manifest{}), signed)
		r.push("2.0")

		for order, want := range map[images.TagOrder]string{
			images.ByName:    "[1.10 1.9 2.0 SHAKY]",
			images.ByVersion: "[2.0 1.10 1.9 SHAKY]",
			images.BySize:    "[2.0 1.10 1.9 SHAKY]", // Tags of equal size are sorted by version.
		} {
			sorted, _, err := catalog.SortedTags("app", "", order)
			r.Must(sorted, err)
			r.expectEqual(sorted, want)
		}

		newest, _, err := catalog.NewestTags("app", "", 10)
		r.Must(newest, err)
		r.expectEqual(tagNames(newest), "[2.0 SHAKY 1.10 1.9]")

		filtered, err := catalog.FilterTags(r.viewer, "app", "aky", 10)
		r.Must(filtered, err)
		r.expectEqual(tagNames(filtered), "[SHAKY]")

		found, err := catalog.FindTags(r.viewer, "SHA", 10)
		r.Must(found, err)
		r.expectEqual(found, "[app:SHAKY]")
	})
}

func TestReplacedImagesAreHiddenFromReaders(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		short, err := fsm.ParseShortDigest(r.push("latest").Encoded()[:12])
		r.Must(short, err)
		r.push("latest")

		for _, readOnly := range []bool{false, true} {
			r.viewer.readOnly = readOnly

			_, err := r.all.Catalog.CompleteDigest(r.viewer, "app", short)
			r.expectEqual(images.IsUnknown(err), readOnly)

			reasons, err := r.all.Catalog.Why(ctx, r.viewer, "", short, 10)
			r.Must(reasons, err)
			r.expectEqual(len(reasons) == 0, readOnly)

			r.Must(r.all.Catalog.WhyTag(r.viewer, "app", "latest"))
		}
	})
}
