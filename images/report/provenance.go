package report

import (
	"cmp"
	"strings"
)

// Provenance says how an image was built. Each field may be empty.
type Provenance struct{ Builder, Source, Commit string }

// slsa is the predicate of SLSA provenance 0.2 or 1.
type slsa struct {
	// SLSA 0.2 uses these fields.
	Builder    struct{ ID string }
	Invocation struct{ ConfigSource resource }
	Materials  []resource
	Metadata   struct {
		BuildKit buildKitMetadata `json:"https://mobyproject.org/buildkit@v1#metadata"`
	}

	// SLSA 1 uses these fields.
	BuildDefinition struct {
		ExternalParameters   struct{ ConfigSource resource }
		ResolvedDependencies []resource
	}
	RunDetails struct {
		Builder  struct{ ID string }
		Metadata struct {
			BuildKit buildKitMetadata `json:"buildkit_metadata"`
		}
	}
}

type resource struct {
	URI    string
	Digest struct{ SHA1, GitCommit string }
}

// buildKitMetadata is where BuildKit records the Git repository and commit when it builds from a local checkout.
type buildKitMetadata struct {
	VCS struct{ Source, Revision string }
}

// parseProvenance extracts the builder, the source repository and the commit from an SLSA predicate.
func parseProvenance(predicate []byte, elements int) (*Report, error) {
	var d slsa
	if err := decode(predicate, &d, elements); err != nil {
		return nil, err
	}

	vcs := cmp.Or(d.Metadata.BuildKit, d.RunDetails.Metadata.BuildKit).VCS
	config := cmp.Or(d.Invocation.ConfigSource, d.BuildDefinition.ExternalParameters.ConfigSource)
	source := cmp.Or(config.URI, vcs.Source)
	commit := cmp.Or(config.commit(), vcs.Revision)

	// If the commit is still unknown, fall back to the first build input that has one.
	for _, inputs := range [][]resource{d.Materials, d.BuildDefinition.ResolvedDependencies} {
		for _, input := range inputs {
			if commit == "" && input.commit() != "" {
				source = input.URI
				commit = input.commit()
			}
		}
	}

	provenance := &Provenance{
		Builder: shortLine(cmp.Or(d.Builder.ID, d.RunDetails.Builder.ID)),
		Source:  shortLine(strings.TrimPrefix(source, "git+")),
		Commit:  shortLine(commit),
	}
	return &Report{Format: "SLSA", Kind: KindProvenance, Provenance: provenance}, nil
}

func (r resource) commit() string { return cmp.Or(r.Digest.GitCommit, r.Digest.SHA1) }
