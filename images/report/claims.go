package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
)

// A job that scans a tag, and then attaches the report to that tag, hits another image if the tag has moved in between.
// Most reports say which image they are about, and this file compares that with the image that they are attached to.

// maxClaimNames limits the names in a claim, which stays in the cache with the header of its document.
const maxClaimNames = 32

// claim holds the names by which a document identifies its image. The claim is true if any of them fits. A name is the
// digest of a configuration, a manifest or an index, or the result of syftReference.
type claim []string

// syftReferencePattern matches the results of syftReference.
var syftReferencePattern = regexp.MustCompile(`^[0-9a-f]{16}$`)

// syftReference returns the bom-ref that Syft 1.57 and Grype 0.121 derive from the ID of an image. In CycloneDX, it is
// all that identifies an image that was scanned by its tag.
func syftReference(imageID string) string {
	checksum := fnv.New64()
	_, _ = checksum.Write([]byte(imageID)) // Writing to a checksum never fails.
	return fmt.Sprintf("%016x", checksum.Sum64())
}

// addClaim records what a document says about its image. The image ID decides if there is one, because the digests in
// the references may be those of an index, or of a manifest that the scanner has made up for a local image.
func (r *Report) addClaim(imageID string, references ...string) {
	if syftReferencePattern.MatchString(imageID) {
		r.claims = append(r.claims, claim{imageID})
		return
	}

	names := digestsIn([]string{imageID})
	if len(names) == 0 {
		names = digestsIn(references)
	}
	if len(names) > 0 {
		r.claims = append(r.claims, names)
	}
}

// digestsIn returns the first valid digest in each of the texts, without duplicates.
func digestsIn(texts []string) claim {
	var names claim
	for _, text := range texts {
		name := digestPattern.FindString(unescaped(text))
		if digest.Digest(name).Validate() == nil && !slices.Contains(names, name) && len(names) < maxClaimNames {
			names = append(names, strings.Clone(name))
		}
	}
	return names
}

// subjectsOf returns the digests in the subject field of an in-toto statement.
func subjectsOf(field json.RawMessage) []string {
	var subjects []struct {
		Digest struct{ SHA256, SHA512 string }
	}
	_ = json.Unmarshal(field, &subjects) // Other documents may use the field differently, and then name no image.

	var digests []string
	for _, subject := range subjects {
		digests = append(digests, "sha256:"+subject.Digest.SHA256, "sha512:"+subject.Digest.SHA512)
	}
	return digests
}

// identity holds what a claim about one manifest may name.
type identity struct {
	// manifests holds the manifest and, for an index, its platforms.
	manifests []digest.Digest
	// names holds their digests, those of their configurations, and the references that Syft derives from the latter.
	names map[string]bool
	// err says why some names may be missing.
	err error
}

// namesOtherImage reports whether a scan or an SBOM names an image that isn't known to be the given manifest or one of
// its platforms. If an error is returned as well, a manifest that might prove otherwise can't be read.
func (r *reading) namesOtherImage(document *Report, subject digest.Digest) (bool, error) {
	if len(document.claims) == 0 || document.Kind == KindVEX || document.Kind == KindProvenance {
		return false, nil
	}

	own := r.identityOf(subject)
	for _, names := range document.claims {
		if isTrue, err := r.isTrueOf(names, own); !isTrue {
			return true, err
		}
	}
	return false, nil
}

func (r *reading) identityOf(subject digest.Digest) identity {
	if known, ok := r.identities[subject]; ok {
		return known
	}

	members, err := r.inspection.Members(subject)
	own := identity{manifests: []digest.Digest{subject}, names: make(map[string]bool), err: err}
	for _, member := range members {
		own.manifests = append(own.manifests, member.Digest)
	}

	for _, d := range own.manifests {
		own.names[d.String()] = true

		manifest, err := r.inspection.Manifest(d, inspect.MaxDecoded)
		own.err = cmp.Or(own.err, err)

		if imageID := manifest.Config.Digest.String(); imageID != "" {
			// A scan of Syft's SBOM takes the reference in that SBOM for the ID.
			reference := syftReference(imageID)
			for _, name := range []string{imageID, reference, syftReference(reference)} {
				own.names[name] = true
			}
		}
	}

	r.identities[subject] = own
	return own
}

// isTrueOf reports whether a claim names an image, or a stored index that lists it. If not, it also returns the error
// that may have hidden a proof.
func (r *reading) isTrueOf(names claim, own identity) (bool, error) {
	if slices.ContainsFunc(names, func(name string) bool { return own.names[name] }) {
		return true, nil
	}

	isOwn := func(member inspect.Entry) bool { return slices.Contains(own.manifests, member.Digest) }
	firstErr := own.err

	for _, name := range names {
		if syftReferencePattern.MatchString(name) {
			continue
		}

		members, err := r.inspection.Members(digest.Digest(name))
		if slices.ContainsFunc(members, isOwn) {
			return true, nil
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return false, firstErr
}
