module store

go 1.22
