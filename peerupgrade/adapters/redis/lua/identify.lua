-- identify: returns the identity of the store, and changes nothing. Refuses nothing.
return {identity}
