package demo

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"path"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// scanTool is the scanner that the reports imitate. A CycloneDX document without findings counts as a scan only if it
// names this tool.
const scanTool = "grype"

// newReport returns a CycloneDX document that serves as both the SBOM and the scan report of an image.
func newReport(findings []vulnerability) content {
	components := []object{newComponent("example-libc", "1.0.0")}
	vulnerabilities := []object{}

	for _, finding := range findings {
		component := newComponent(finding.pkg, finding.version)
		components = append(components, component)

		versions := []object{{"version": finding.version, "status": "affected"}}
		if finding.fixed != "" {
			versions = append(versions, object{"version": finding.fixed, "status": "unaffected"})
		}

		vulnerabilities = append(vulnerabilities, object{
			"id":          finding.id,
			"description": "Made-up example: " + finding.title,
			"ratings":     []object{{"severity": finding.severity}},
			"advisories":  []object{{"url": "https://example.com/advisories/" + finding.id}},
			"affects":     []object{{"ref": component["bom-ref"], "versions": versions}},
		})
	}

	tool := object{"type": "application", "name": scanTool, "version": "(made-up example)"}
	return jsonContent("application/vnd.cyclonedx+json", object{
		"bomFormat":       "CycloneDX",
		"specVersion":     "1.6",
		"metadata":        object{"tools": object{"components": []object{tool}}},
		"components":      components,
		"vulnerabilities": vulnerabilities,
	})
}

func newComponent(name, version string) object {
	purl := "pkg:generic/" + name + "@" + version
	return object{
		"bom-ref": purl, "purl": purl, "type": "library", "name": name, "version": version,
		"licenses": []object{{"expression": "MIT"}},
	}
}

// newVEX returns an OpenVEX attachment which states that a vulnerability doesn't affect an image.
func newVEX(repo string, image artifact, id string) artifact {
	document := jsonContent("application/vnd.openvex+json", object{
		"@context":  "https://openvex.dev/ns/v0.2.0",
		"@id":       "https://example.com/vex/" + id,
		"author":    "Example security team",
		"timestamp": time.Now().UTC(),
		"version":   1,
		"statements": []object{{
			"vulnerability":    object{"name": id},
			"products":         []object{{"@id": "pkg:oci/" + path.Base(repo) + "@" + image.Digest.String()}},
			"status":           "not_affected",
			"justification":    "vulnerable_code_not_in_execute_path",
			"impact_statement": "Example: the service never calls the affected function.",
		}},
	})

	manifest := v1.Manifest{ArtifactType: document.MediaType, Subject: &image.Descriptor}
	return newArtifact(manifest, jsonContent(v1.MediaTypeEmptyJSON, object{}), document)
}

// newSignature signs an image as cosign 2 does. The result belongs under the tag sha256-DIGEST.sig.
func newSignature(key *ecdsa.PrivateKey, repo string, image artifact) (artifact, error) {
	payload := jsonContent("application/vnd.dev.cosign.simplesigning.v1+json", object{
		"critical": object{
			"identity": object{"docker-reference": repo},
			"image":    object{"docker-manifest-digest": image.Digest},
			"type":     "cosign container image signature",
		},
	})

	sum := sha256.Sum256(payload.body)
	signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
	if err != nil {
		return artifact{}, err
	}

	encoded := base64.StdEncoding.EncodeToString(signature)
	payload.Annotations = map[string]string{"dev.cosignproject.cosign/signature": encoded}

	config := jsonContent(v1.MediaTypeImageConfig, object{"rootfs": object{"type": "layers"}})
	return newArtifact(v1.Manifest{}, config, payload), nil
}
