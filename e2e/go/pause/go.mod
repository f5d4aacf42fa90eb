module standby.dev/e2e/pause

go 1.27.0
