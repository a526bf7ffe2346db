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
	// ChartType is the media type of the layer that has a Helm chart.
	ChartType = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"
	// maxChartFile is how many bytes of a file in a chart are read.
	maxChartFile = 256 << 10
)

// Chart describes a Helm chart. Readme and Values are texts. If one was cut, it ends with an ellipsis.
type Chart struct{ Description, AppVersion, Readme, Values string }

// ParseChart reads the archive of a Helm chart. It leaves out the charts that this one depends on. The error is
// ErrInvalid.
func ParseChart(data []byte) (*Report, error) {
	files, err := chartFiles(data)
	var about yaml.Node // for a struct or a map, yaml v3 compares all pairs of keys and keeps an error for each duplicate
	if err == nil && files["chart.yaml"] == "" {
		err = errors.New("the archive has no Chart.yaml")
	}
	if err == nil {
		err = yaml.Unmarshal([]byte(files["chart.yaml"]), &about)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s", ErrInvalid, shortLine(err.Error()))
	}
	return &Report{Format: "Helm", Chart: &Chart{
		Description: field(about, "description"), AppVersion: field(about, "appVersion"),
		Readme: files["readme.md"], Values: files["values.yaml"],
	}}, nil
}

// field returns the text under a top-level key of a YAML document, or "".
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

// chartFiles returns the files that ParseChart needs, by their names in lower case.
func chartFiles(data []byte) (map[string]string, error) {
	unpacked, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	files := map[string]string{}
	for archive := tar.NewReader(io.LimitReader(unpacked, MaxSize)); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		} else if err != nil {
			return nil, err
		}
		_, name, _ := strings.Cut(strings.ToLower(header.Name), "/")
		if _, seen := files[name]; seen || name != "chart.yaml" && name != "readme.md" && name != "values.yaml" {
			continue
		}
		text, err := io.ReadAll(io.LimitReader(archive, maxChartFile))
		if err != nil {
			return nil, err
		}
		if files[name] = strings.ToValidUTF8(string(text), "?"); header.Size > maxChartFile {
			files[name] += "…"
		}
	}
}
