// Reports the results of minio-go's functional tests. `run` makes their main function call runCase.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
)

// runCase runs a test if it matches CASES. A test may log several verdicts, and the worst one counts.
func runCase(name string, test func()) {
	if !regexp.MustCompile(os.Getenv("CASES")).MatchString(name) {
		return
	}
	var log bytes.Buffer
	slog.SetDefault(slog.New(slog.NewJSONHandler(&log, nil)))
	defer func() {
		verdicts := map[string]string{}
		if cause := recover(); cause != nil {
			verdicts["FAIL"] = fmt.Sprint("panic: ", cause)
		}
		for line := range bytes.Lines(log.Bytes()) {
			var entry struct{ Status, Alert, Message, Error string }
			if err := json.Unmarshal(line, &entry); err != nil {
				panic(err)
			}
			verdicts[entry.Status] += fmt.Sprintln(entry.Alert, entry.Message, entry.Error)
		}
		// testGetObjectWithRange logs only failures.
		result, message := "passed", ""
		for _, status := range [][2]string{{"NA", "skipped"}, {"FAIL", "failed"}} {
			if text, found := verdicts[status[0]]; found {
				result, message = status[1], strings.Join(strings.Fields(text), " ")
			}
		}
		fmt.Printf("%s\nRESULT\t%s\t%s\t%s\n", &log, name, result, message)
	}()
	test()
}
