"""The application's shared data: collections of documents whose formats change with releases."""
