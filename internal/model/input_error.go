package model

import (
	"cmp"
	"errors"
	"fmt"
)

// InputError says which input of a request has caused an error, so that a web form can show the error at that field.
// It doesn't change the error's message, so clients of the APIs never notice it.
type InputError struct {
	// Input is the name of the form field, such as "keep-used".
	Input string
	// Problem replaces a message that doesn't suit a form, usually because it names a flag. It may be empty.
	Problem string
	Err     error
}

func (e *InputError) Error() string { return e.Err.Error() }

// Unwrap returns the error that the input has caused.
func (e *InputError) Unwrap() error { return e.Err }

// Blame attributes an error to an input. It returns nil if err is nil.
func Blame(input string, err error) error {
	return Blamef(input, err, "%s", InputOf(err).Problem)
}

// Blamef is like Blame, but also words the problem for a form.
func Blamef(input string, err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return &InputError{Input: input, Problem: fmt.Sprintf(format, args...), Err: err}
}

// KeepBlame attributes err to the same input as cause, if any. It is for errors that quote their cause without
// wrapping it.
func KeepBlame(cause, err error) error {
	blamed := InputOf(cause)
	if blamed.Input == "" {
		return err
	}
	return &InputError{Input: blamed.Input, Problem: cmp.Or(blamed.Problem, blamed.Error()), Err: err}
}

// InputOf returns the first input that err blames, or the zero value. A *SettingError blames its setting.
func InputOf(err error) InputError {
	if blamed, ok := errors.AsType[*InputError](err); ok {
		return *blamed
	}

	setting, ok := errors.AsType[*SettingError](err)
	switch {
	case !ok:
		return InputError{}
	case setting.Setting == "":
		return InputOf(setting.Err)
	default:
		return InputError{Input: setting.Setting, Problem: setting.Err.Error(), Err: err}
	}
}
