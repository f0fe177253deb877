// This is the path of the Go implementation, so that one replace directive switches a program.
module github.com/t4db/t4

go 1.27
