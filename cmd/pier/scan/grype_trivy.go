package scan

import (
	"context"
	"os"
	"path/filepath"
)

// This file holds the command lines of Grype 0.121 and Trivy 0.76. Their reports are requested in their own JSON, which
// is the only format that has all severities, aliases and fixed versions.

func grypeLayout(ctx context.Context, j job) ([]byte, error) {
	return runGrype(ctx, j, "oci-dir:"+j.layout(), "--name", j.digest, "-o", "cyclonedx-json="+j.sbom())
}

func grypeInventory(_ context.Context, j job, _ []byte) ([]byte, error) {
	return os.ReadFile(j.sbom())
}

func grypeSBOM(ctx context.Context, j job) ([]byte, error) {
	return runGrype(ctx, j, "sbom:"+j.sbom())
}

func runGrype(ctx context.Context, j job, args ...string) ([]byte, error) {
	data, err := j.run(ctx, append(args, "-o", "json")...)
	if err != nil {
		return nil, err
	}

	// Everyone who may pull can read the report, and Grype's settings can contain URLs with credentials.
	data = withoutField(data, "descriptor", "configuration")
	return withoutField(data, "descriptor", "db", "status", "from"), nil
}

func trivyLayout(ctx context.Context, j job) ([]byte, error) {
	return runTrivy(ctx, j, "image", "--input", j.layout())
}

func trivyInventory(ctx context.Context, j job, report []byte) ([]byte, error) {
	file := filepath.Join(j.dir, "report.json")
	if err := os.WriteFile(file, report, 0o600); err != nil {
		return nil, err
	}

	return j.run(ctx, "convert", "--format", "cyclonedx", "--exit-code", "0", file)
}

func trivySBOM(ctx context.Context, j job) ([]byte, error) {
	return runTrivy(ctx, j, "sbom", j.sbom())
}

func runTrivy(ctx context.Context, j job, args ...string) ([]byte, error) {
	return j.run(ctx, append(args,
		"--scanners", "vuln",
		"--format", "json",
		"--list-all-pkgs",
		"--show-suppressed",
		"--no-progress",
		"--exit-code", "0",
		"--cache-backend", "memory", // The cache on disk would grow with every image.
		"--timeout", "1000h", // Trivy's default of five minutes would undercut Options.Timeout.
	)...)
}
