"""One client for all databases that speak PostgreSQL's or MySQL's SQL."""
