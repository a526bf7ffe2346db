package registries

import (
	"crypto/rand"
	"testing"

	"pier/internal/oci"
	testimage "pier/test/kit/image"
)

// attestation returns what one more run of BuildKit attaches to a platform.
func attestation(platform object) object {
	config := blob("application/vnd.oci.empty.v1+json", []byte("{}"))
	return manifest(testimage.Manifest{
		ArtifactType: oci.TypeBuildAttestation,
		Config:       config.Descriptor,
		Subject:      &platform.Descriptor,
		Annotations:  testimage.Note(rand.Text()),
	}.Build(), config)
}

func TestAttestationsOfOtherBuildsStayInTheRegistry(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		platform := imageOfYear(2020, layer())
		release := m.publish("1", index(platform, attestation(platform)))
		signed := m.publish("", newSignature(platform))

		// Whether a registry sorts its referrers by digest or by age, the last of them isn't the one that is copied.
		var other object
		for range 1100 { // This exceeds the limit on the referrers of one manifest.
			m.publish("", attestation(platform))
		}
		for other.Digest < "sha256:8" {
			other = m.publish("", attestation(platform))
		}

		m.run("*")
		m.wantImages("app", map[string]object{"1": release, "@signature": signed})
		m.wantNoManifest("app", other)
	})
}

func TestPlatformWithoutItsIndexKeepsItsAttestation(t *testing.T) {
	withImportAndSync(t, func(m *migration) {
		platform := m.publish("1", imageOfYear(2020, layer()))
		provenance := m.publish("", attestation(platform))

		m.run("*")
		m.wantImages("app", map[string]object{"1": platform, "@provenance": provenance})
	})
}

func TestAttestationsOfOtherBuildsStayOutOfFiles(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		platform := imageOfYear(2020, layer())
		own, other := attestation(platform), attestation(platform)
		if own.Digest < other.Digest {
			own, other = other, own // The other build's attestation is the platform's first referrer.
		}
		release := map[string]object{"1": index(platform, own)}

		dir := tree{}.distribution("app", release).distribution("app", map[string]object{"2": index(platform, other)})
		s.runImport(dir.write(t), selecting("", "app:1"))
		s.wantImages("app", release)
		s.wantNoManifest("app", other)

		s.push("factory/app", release)
		s.push("factory/app", map[string]object{"@other": other})
		if _, out := s.runExport(t.TempDir(), "bundle.tar", ""); out.Referrers != 1 {
			t.Errorf("the bundle has %d referrers, want only the release's attestation", out.Referrers)
		}
	})
}
