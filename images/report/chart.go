package report

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	// ChartType is the media type of the layer that contains a Helm chart.
	ChartType = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"
	// maxChartFile is the size in bytes at which a file from a chart is truncated.
	maxChartFile = 256 << 10
)

// Chart describes a Helm chart. A field that was truncated ends with an ellipsis.
type Chart struct {
	Name        string
	Version     string
	Description string
	AppVersion  string
	Readme      string // the content of README.md
	Values      string // the content of values.yaml
}

// ArchiveName returns NAME-VERSION.tgz, which is how Helm names the packaged chart. It returns "" if the name or the
// version is missing, or contains a path separator.
func (c *Chart) ArchiveName() string {
	name := c.Name + "-" + c.Version + ".tgz"
	if c.Name == "" || c.Version == "" || strings.ContainsAny(name, `/\`) {
		return ""
	}
	return name
}

// ParseChart parses a packaged Helm chart (a .tgz archive), ignoring its dependencies. It returns ErrInvalid if the
// archive is malformed or has no Chart.yaml.
func ParseChart(data []byte) (*Report, error) {
	chart, err := readChart(data)
	if err != nil {
		return nil, fmt.Errorf("%w: %s", ErrInvalid, shortLine(err.Error()))
	}
	return &Report{Format: "Helm", Kind: KindChart, Chart: chart}, nil
}

func readChart(data []byte) (*Chart, error) {
	files, err := chartFiles(data)
	if err != nil {
		return nil, err
	}
	if files["chart.yaml"] == "" {
		return nil, errors.New("the archive has no Chart.yaml")
	}

	// Decode into a yaml.Node. For a struct or a map, yaml v3 compares all pairs of keys and keeps an error for each
	// duplicate, which a hostile chart could exploit.
	var metadata yaml.Node
	if err := yaml.Unmarshal([]byte(files["chart.yaml"]), &metadata); err != nil {
		return nil, err
	}

	return &Chart{
		Name:        field(metadata, "name"),
		Version:     field(metadata, "version"),
		Description: field(metadata, "description"),
		AppVersion:  field(metadata, "appVersion"),
		Readme:      files["readme.md"],
		Values:      files["values.yaml"],
	}, nil
}

// field returns the value of a top-level key in a YAML document, or "" if the key is missing.
func field(document yaml.Node, key string) string {
	for _, top := range document.Content {
		for pair := range slices.Chunk(top.Content, 2) {
			if top.Kind == yaml.MappingNode && pair[0].Value == key {
				return shortLine(pair[1].Value)
			}
		}
	}
	return ""
}

// chartFiles extracts Chart.yaml, README.md and values.yaml from a chart archive. The map's keys are in lower case.
func chartFiles(data []byte) (map[string]string, error) {
	unpacked, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}

	archive := tar.NewReader(io.LimitReader(unpacked, MaxSize))
	files := make(map[string]string)

	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err != nil {
			return nil, err
		}

		// All files are inside a directory that is named after the chart.
		_, name, _ := strings.Cut(strings.ToLower(header.Name), "/")
		_, seen := files[name]
		isWanted := name == "chart.yaml" || name == "readme.md" || name == "values.yaml"
		if seen || !isWanted {
			continue
		}

		text, err := io.ReadAll(io.LimitReader(archive, maxChartFile))
		if err != nil {
			return nil, err
		}

		files[name] = strings.ToValidUTF8(string(text), "?")
		if header.Size > maxChartFile {
			files[name] += "…"
		}
	}
}
