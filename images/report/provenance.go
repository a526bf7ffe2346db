package report

import (
	"cmp"
	"strings"
)

// Provenance says how an image was built. Each field may be empty.
type Provenance struct{ Builder, Source, Commit string }

// slsa is the predicate of SLSA provenance 0.2 or 1.
type slsa struct {
	// Version 0.2
	Builder    struct{ ID string }
	Invocation struct{ ConfigSource resource }
	Materials  []resource
	Metadata   struct {
		BuildKit buildKitMetadata `json:"https://mobyproject.org/buildkit@v1#metadata"`
	}
	// Version 1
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

// buildKitMetadata names the Git checkout that a build from a local directory ran in.
type buildKitMetadata struct {
	VCS struct{ Source, Revision string }
}

func parseProvenance(predicate []byte) (*Report, error) {
	var d slsa
	if err := decode(predicate, &d); err != nil {
		return nil, err
	}
	vcs := cmp.Or(d.Metadata.BuildKit, d.RunDetails.Metadata.BuildKit).VCS
	config := cmp.Or(d.Invocation.ConfigSource, d.BuildDefinition.ExternalParameters.ConfigSource)
	source, commit := cmp.Or(config.URI, vcs.Source), cmp.Or(config.commit(), vcs.Revision)
	for _, inputs := range [][]resource{d.Materials, d.BuildDefinition.ResolvedDependencies} {
		for _, input := range inputs {
			if commit == "" && input.commit() != "" {
				source, commit = input.URI, input.commit()
			}
		}
	}
	return &Report{Format: "SLSA", Provenance: &Provenance{
		Builder: shortLine(cmp.Or(d.Builder.ID, d.RunDetails.Builder.ID)), Source: shortLine(strings.TrimPrefix(source, "git+")),
		Commit: shortLine(commit),
	}}, nil
}

func (r resource) commit() string { return cmp.Or(r.Digest.GitCommit, r.Digest.SHA1) }
