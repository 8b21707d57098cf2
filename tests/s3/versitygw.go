// Runs versitygw's tests of the operations that Hadal supports, or those that match CASES.
// `run` compiles this file into a copy of versitygw's test package.
package main

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"strings"
)

var groups = []func(*TestState){
	TestAuthentication, TestPresignedAuthentication, TestRouter, TestServer, TestNotImplementedActions,
	TestCreateBucket, TestHeadBucket, TestListBuckets, TestDeleteBucket, TestGetBucketLocation,
	TestListObjects, TestListObjectsV2, TestListObjectVersions_VD,
	TestPutObject, TestHeadObject, TestGetObject, TestGetObjectAttributes, TestCopyObject,
	TestDeleteObject, TestDeleteObjects,
	TestPutObjectTagging, TestGetObjectTagging, TestDeleteObjectTagging,
	TestCreateMultipartUpload, TestUploadPart, TestUploadPartCopy, TestListParts,
	TestListMultipartUploads, TestAbortMultipartUpload, TestCompleteMultipartUpload,
	TestUnsignedStreaminPayloadTrailer, TestSignedStreaminPayload, TestSignedStreaminPayloadTrailer,
}

// `run` makes the comparison of an error's wording depend on this.
var exactMessages = os.Getenv("EXACT_MESSAGES") != ""

func main() {
	conf := NewS3Conf(WithEndpoint(os.Getenv("AWS_ENDPOINT_URL")), WithRegion(os.Getenv("AWS_REGION")),
		WithAccess(os.Getenv("AWS_ACCESS_KEY_ID")), WithSecret(os.Getenv("AWS_SECRET_ACCESS_KEY")))
	selected := regexp.MustCompile(os.Getenv("CASES"))
	for _, test := range collectCases(conf) {
		name := strings.TrimPrefix(runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name(), "main.")
		if selected.MatchString(name) {
			result, message := runCase(conf, test)
			fmt.Printf("\nRESULT\t%s\t%s\t%s\n", name, result, strings.Join(strings.Fields(message), " "))
			deleteLeftoverBuckets(conf)
		}
	}
}

func collectCases(conf *S3Conf) (cases []IntTest) {
	// In parallel mode, a group only queues its cases.
	state := &TestState{ctx: context.Background(), conf: conf, parallel: true, mainCh: make(chan IntTest, 10_000)}
	for _, group := range groups {
		group(state)
	}
	close(state.mainCh)
	for test := range state.mainCh {
		cases = append(cases, test)
	}
	return append(cases, state.syncTests...)
}

func runCase(conf *S3Conf, test IntTest) (result, message string) {
	defer func() {
		if cause := recover(); cause != nil {
			result, message = "failed", fmt.Sprint("panic: ", cause)
		}
	}()
	failures, skips := FailCount.Load(), SkipCount.Load()
	switch err := test(conf); {
	case err != nil:
		return "failed", err.Error()
	case FailCount.Load() > failures:
		return "failed", "see the log"
	case SkipCount.Load() > skips:
		return "skipped", "see the log"
	}
	return "passed", ""
}

// A bucket that a failed case leaves behind would also fail the cases of ListBuckets.
func deleteLeftoverBuckets(conf *S3Conf) {
	list, err := conf.GetClient().ListBuckets(context.Background(), nil)
	if err != nil {
		panic(err)
	}
	for _, bucket := range list.Buckets {
		if err := teardown(conf, *bucket.Name); err != nil {
			fmt.Println("cannot delete", *bucket.Name, err)
		}
	}
}
