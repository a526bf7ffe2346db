package cli

import (
	"regexp"
	"strings"

	"github.com/spf13/pflag"
)

// leadingZeros captures the sign and the first significant digit of a number that Go would read as octal.
var leadingZeros = regexp.MustCompile(`^([+-]?)0[0_]*(\d)`)

// decimalValue wraps the value of an integer flag, because pflag v1.1.0 reads 010 as the octal number 8.
type decimalValue struct{ pflag.Value }

// Set parses the flag's argument without its leading zeros, and returns the error of the wrapped value.
func (d decimalValue) Set(text string) error {
	return d.Value.Set(leadingZeros.ReplaceAllString(strings.TrimSpace(text), "$1$2"))
}

// useDecimal makes a flag ignore leading zeros, if it takes a whole number.
func useDecimal(flag *pflag.Flag) {
	if _, isLimit := flag.Value.(*LimitFlag); isLimit {
		return // A limit has its own decimal parser.
	}

	if kind := strings.TrimRight(flag.Value.Type(), "0123456789"); kind == "int" || kind == "uint" {
		flag.Value = decimalValue{flag.Value}
	}
}
